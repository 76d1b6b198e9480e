//! The properties of a message (section 4.2.6.1).

use bytes::{Bytes, BytesMut};

use crate::Table;
use crate::wire::{DecodeError, Reader, Wire, Writer};

macro_rules! properties {
    ($($name:ident: $type:ty = $bit:literal, $read:expr, $write:expr;)*) => {
        /// The properties of a message. Short strings are bytes, because clients put binary ids there.
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the fields have the specification's names")]
        pub struct Properties {
            $(pub $name: Option<$type>,)*
        }

        impl Properties {
            /// Decodes the flags and the properties that follow them.
            ///
            /// # Errors
            /// If the bytes are malformed.
            pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
                let mut from = Reader::new(bytes, 0);
                let flags: u16 = from.read()?;
                if flags & 0b11 != 0 {
                    return Err(DecodeError::Syntax("a message has unknown properties"));
                }
                let properties = Self {
                    $($name: (flags >> $bit & 1 == 1).then(|| $read(&mut from)).transpose()?,)*
                };
                from.finish(properties)
            }

            /// The inverse of [`Properties::decode`].
            #[must_use]
            pub fn encode(&self) -> Bytes {
                let mut out = BytesMut::new();
                let to = &mut Writer::new(&mut out);
                (0 $(| u16::from(self.$name.is_some()) << $bit)*).write(to);
                $(self.$name.iter().for_each(|value| $write(value, to));)*
                out.freeze()
            }
        }
    };
}

properties! {
    content_type: Bytes = 15, read_short, write_short;
    content_encoding: Bytes = 14, read_short, write_short;
    headers: Table = 13, Reader::read, Wire::write;
    delivery_mode: u8 = 12, Reader::read, Wire::write;
    priority: u8 = 11, Reader::read, Wire::write;
    correlation_id: Bytes = 10, read_short, write_short;
    reply_to: Bytes = 9, read_short, write_short;
    expiration: Bytes = 8, read_short, write_short;
    message_id: Bytes = 7, read_short, write_short;
    timestamp: u64 = 6, Reader::read, Wire::write;
    kind: Bytes = 5, read_short, write_short;
    user_id: Bytes = 4, read_short, write_short;
    app_id: Bytes = 3, read_short, write_short;
    cluster_id: Bytes = 2, read_short, write_short;
}

fn read_short(from: &mut Reader) -> Result<Bytes, DecodeError> {
    from.read::<u8>().and_then(|size| from.take(size.into()))
}

fn write_short(value: &Bytes, to: &mut Writer<'_>) {
    to.short(value);
}
