//! The macro that declares the structs of a message.

/// Declares structs, with their defaults, decoders and encoders.
///
/// ```text
/// name: Type,                    in every version of the struct
/// name: Type [3..],              only in these versions
/// name: Type [10..] tag 0,       a tagged field, left out if it has its default value
/// name: Type [..=7] = -1,        with a default other than `Type::default()`
/// name: Type as Layout,          read and written by `Layout`, because an old version differs
/// ```
macro_rules! structs {
    ($($(#[$attribute:meta])* $name:ident {
        $($field:ident: $type:ty $(as $layout:ident)? $([$versions:expr] $(tag $tag:literal)?)?
            $(= $default:expr)?,)*
    })*) => {$(
        #[derive(Clone, Debug, PartialEq, Eq)]
        $(#[$attribute])*
        pub struct $name {
            $(pub $field: $type,)*
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: structs!(@default $($default)?),)* }
            }
        }

        impl $crate::wire::Struct for $name {}

        #[cfg(test)]
        impl $crate::sample::Sample for $name {
            fn sample(next: &mut u8) -> Self {
                Self { $($field: $crate::sample::Sample::sample(next),)* }
            }
        }

        #[allow(unused_variables, reason = "most structs have no tagged field")]
        impl $crate::wire::Wire for $name {
            fn read(from: &mut $crate::decoder::Decoder) -> Result<Self, $crate::DecodeError> {
                let mut value = Self::default();
                $(if structs!(@is_inline from $($versions $(, $tag)?)?) {
                    value.$field = <structs!(@layout $type $(, $layout)?)>::read(from)?;
                })*
                from.tagged_fields(&mut |tag, from| {
                    $($($(if tag == $tag {
                        value.$field = $crate::wire::Wire::read(from)?;
                    })?)?)*
                    Ok(())
                })?;
                Ok(value)
            }

            fn write(&self, to: &mut $crate::encoder::Encoder) {
                $(if structs!(@is_inline to $($versions $(, $tag)?)?) {
                    <structs!(@layout $type $(, $layout)?)>::write(&self.$field, to);
                })*
                to.tagged_fields(&[$($($({
                    let is_set = ($versions).contains(&to.version) && self.$field != <$type>::default();
                    is_set.then(|| ($tag, to.tagged_value(&|to| self.$field.write(to))))
                },)?)?)*]);
            }
        }
    )*};
    (@layout $type:ty) => { $type };
    (@layout $type:ty, $layout:ident) => { $layout };
    (@default) => { Default::default() };
    (@default $default:expr) => { $default };
    (@is_inline $codec:ident) => { true };
    (@is_inline $codec:ident $versions:expr) => { ($versions).contains(&$codec.version) };
    (@is_inline $codec:ident $versions:expr, $tag:literal) => { false };
}

pub(crate) use structs;
