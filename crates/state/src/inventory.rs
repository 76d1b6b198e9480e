//! Ties the fields of the state machines to the [inventory](tidelog_types::inventory).

/// Assigns every field of a struct to a kind of state. `nested` lists the fields whose own types do that.
///
/// A new field fails to compile here. Give it a kind only if every path treats it as the inventory says for
/// that kind, and otherwise add a kind.
#[macro_export]
macro_rules! inventory {
    ($type:ident { $($kind:ident: $($field:ident),+;)* } $(nested: $($nested:ident),+)?) => {
        const _: fn(&$type) = |$type { $($($field: _,)+)* $($($nested: _,)+)? }| {
            $(_ = tidelog_types::inventory::Kind::$kind;)*
        };
    };
}
