//! The macros that declare stored types.

/// Implements [`Stored`](super::Stored) from a list of each type's fields, in their stored order.
/// A field or a variant that the list lacks is a compile error.
///
/// ```text
/// struct TopicId(_);
/// struct Lease { owner, until; 1 => renewals needs TAGGED_FIELDS };
/// enum Start { 0 => Earliest, 1 => Latest, 2 => Time(time), 3 => Between { from, to } };
/// ```
///
/// | Clause | Meaning |
/// |---|---|
/// | `; 1 => field needs LEVEL` | A tagged field, and the feature level that it needs. Every new field is one. Never reuse a tag. |
/// | `field as Layout` | `Layout::write` and `Layout::read` encode the field. `a & b as Layout` gives it several. |
/// | `field was Layout` | The same, but only in legacy versions. After an enum, `Layout` handles the variants that had other tags. |
/// | `field since N` | Versions below `N` lack the field, and it gets its default. With `TAGGED`, a `legacy` module stores it elsewhere. |
/// | `derived { a, b }` | These fields are not stored. They get their defaults, and `check` can rebuild them. |
/// | `check function` | The bytes are malformed unless this `fn(&mut Self) -> bool` returns true. |
/// | `= constructor` | Builds a struct of another crate from its fields. |
/// | `type T as U = to, from` | `T` is stored as a `U`. `from` returns `None` for an invalid value. |
#[macro_export]
macro_rules! stored {
    () => {};
    (struct $name:ident(_); $($rest:tt)*) => {
        implement!($name, |Self(inner), writer| { writer.write(inner); }, |reader| {
            reader.read().map(Self)
        });
        stored!($($rest)*);
    };
    (type $name:ty as $stored:ty = $to:expr, $from:expr; $($rest:tt)*) => {
        implement!($name, |value, writer| {
            let to: fn(&Self) -> $stored = $to;
            writer.write(&to(value));
        }, |reader| {
            let from: fn($stored) -> Option<Self> = $from;
            from(reader.read()?).ok_or_else(|| reader.malformed())
        });
        stored!($($rest)*);
    };
    (struct $name:ident { $($field:ident),+ } = $new:expr; $($rest:tt)*) => {
        implement!($name, |Self { $($field,)+ .. }, writer| {
            fields!(write writer { $($field),+ });
        }, |reader| {
            fields!(read reader { $($field),+ });
            Ok($new)
        });
        stored!($($rest)*);
    };
    (
        struct $name:ident $fields:tt $(derived { $($derived:ident),+ })? $(check $check:expr)?;
        $($rest:tt)*
    ) => {
        implement!($name, |fields!(list [Self] $fields { $($($derived: _),+)? }), writer| {
            fields!(write writer $fields);
        }, |reader| {
            fields!(read reader $fields);
            let value = fields!(list [Self] $fields { $($($derived: Default::default()),+)? });
            $(let (mut value, check): (Self, fn(&mut Self) -> bool) = (value, $check);
            reader.require(check(&mut value))?;)?
            Ok(value)
        });
        stored!($($rest)*);
    };
    (
        enum $name:ident {
            $($tag:tt => $variant:ident
                $(($($item:ident $(as $layout:ident)?),+))? $({ $($fields:tt)+ })?),+ $(,)?
        } $(was $legacy:ident)?;
        $($rest:tt)*
    ) => {
        implement!($name, |value, writer| {
            $(if writer.is_legacy() && $legacy::write(writer, value) {
                return;
            })?
            match value {$(
                fields!(list [Self::$variant] $(($($item),+))? $({ $($fields)+ } {})?) => {
                    writer.tag($tag);
                    $($(field!(write writer [$item] $(as $layout)?);)+)?
                    $(fields!(write writer { $($fields)+ });)?
                }
            )+}
        }, |reader| {
            $(if reader.is_legacy() && let Some(value) = $legacy::read(reader)? {
                return Ok(value);
            })?
            match reader.read::<u8>()? {
                $($tag => {
                    $($(let $item = field!(read reader [$item] $(as $layout)?);)+)?
                    $(fields!(read reader { $($fields)+ });)?
                    Ok(fields!(list [Self::$variant] $(($($item),+))? $({ $($fields)+ } {})?))
                })+
                _ => Err(reader.malformed()),
            }
        });
        stored!($($rest)*);
    };
}

/// Gives a [`Stored`](super::Stored) type with only one legacy version its public methods.
#[macro_export]
macro_rules! encode_and_decode {
    ($name:ident, $what:literal) => {
        impl $name {
            #[doc = concat!("Encodes the ", $what, ".")]
            #[must_use]
            pub fn encode(&self) -> Vec<u8> {
                $crate::codec::encode(1, self)
            }

            /// The inverse of [`Self::encode`].
            ///
            /// # Errors
            /// If the bytes are malformed or have a newer format version.
            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::DecodeError> {
                $crate::codec::decode($what, 1, bytes)
            }
        }
    };
}

/// Implements [`Stored`](super::Stored) from the bodies of its two methods.
#[macro_export]
macro_rules! implement {
    ($name:ty, |$value:pat_param, $writer:ident| $write:block, |$reader:ident| $read:block) => {
        #[allow(unused_parens, reason = "a single field is read as a list of one")]
        impl $crate::codec::Stored for $name {
            fn write(&self, $writer: &mut $crate::codec::Writer) {
                let $value = self;
                $write
            }

            fn read($reader: &mut $crate::codec::Reader<'_>) -> Result<Self, $crate::DecodeError> {
                $read
            }
        }
    };
}

/// Writes or reads the fields of a struct or a variant, or lists them as a pattern or a value.
#[macro_export]
macro_rules! fields {
    (list [$($path:tt)+] $(($($item:ident),+))?) => { $($path)+ $(($($item),+))? };
    (list [$($path:tt)+] {
        $($($field:ident)&+ $(as $as:ident)? $(was $was:ident)? $(since $since:tt)?),+ $(,)?
        $(; $($tag:literal => $new:ident needs $level:ident),+ $(,)?)?
    } { $($others:tt)* }) => {
        $($path)+ { $($($field,)+)+ $($($new,)+)? $($others)* }
    };
    (write $writer:ident {
        $($($field:ident)&+ $(as $as:ident)? $(was $was:ident)? $(since $since:tt)?),+ $(,)?
        $(; $($tag:literal => $new:ident needs $level:ident),+ $(,)?)?
    }) => {
        $(field!(write $writer [$($field),+] $(as $as)? $(was $was)? $(since $since)?);)+
        $(const { assert!($crate::codec::is_ascending(&[0, $($tag),+]), "tags must ascend from 1") };
        $($writer.tagged(($tag, stringify!($new), tidelog_types::FeatureLevel::$level), $new);)+)?
        $writer.end_tagged();
    };
    (read $reader:ident {
        $($($field:ident)&+ $(as $as:ident)? $(was $was:ident)? $(since $since:tt)?),+ $(,)?
        $(; $($tag:literal => $new:ident needs $level:ident),+ $(,)?)?
    }) => {
        $(let ($($field),+) =
            field!(read $reader [$($field),+] $(as $as)? $(was $was)? $(since $since)?);)+
        $($(let $new = $reader.read_tagged($tag)?;)+)?
        $reader.end_tagged()?;
    };
}

/// Writes or reads one clause of [`fields!`].
#[macro_export]
macro_rules! field {
    (write $writer:ident [$($field:ident),+]) => { $writer$(.write($field))+; };
    (write $writer:ident [$($field:ident),+] as $layout:ident) => {
        $layout::write($writer, $($field),+);
    };
    (write $writer:ident $fields:tt was $layout:ident) => {
        if $writer.is_legacy() {
            field!(write $writer $fields as $layout);
        } else {
            field!(write $writer $fields);
        }
    };
    (write $writer:ident $fields:tt since $version:tt) => {
        if $writer.version() >= $version {
            field!(write $writer $fields);
        }
    };
    (read $reader:ident $fields:tt) => { $reader.read()? };
    (read $reader:ident $fields:tt as $layout:ident) => { $layout::read($reader)? };
    (read $reader:ident $fields:tt was $layout:ident) => {
        if $reader.is_legacy() { $layout::read($reader)? } else { $reader.read()? }
    };
    (read $reader:ident $fields:tt since $version:tt) => {
        if $reader.version() >= $version { $reader.read()? } else { Default::default() }
    };
}
