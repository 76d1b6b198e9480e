//! All methods, with their ids and arguments. Reserved arguments are called `reserved`.

use bytes::Bytes;

use crate::Table;
use crate::wire::{DecodeError, Reader, Wire, Writer};

macro_rules! methods {
    ($($class:literal, $id:literal, $name:ident { $($field:ident: $type:ty),* })*) => {
        /// A method with its arguments.
        #[derive(Clone, Debug, PartialEq, Eq)]
        #[allow(missing_docs, reason = "the variants and fields have the specification's names")]
        pub enum Method {
            $($name { $($field: $type),* },)*
        }

        impl Method {
            /// The class id and the method id.
            #[must_use]
            pub const fn ids(&self) -> (u16, u16) {
                match self { $(Self::$name { .. } => ($class, $id),)* }
            }

            /// The name, such as `BasicPublish`.
            #[must_use]
            pub const fn name(&self) -> &'static str {
                match self { $(Self::$name { .. } => stringify!($name),)* }
            }
        }

        impl Wire for Method {
            fn read(from: &mut Reader) -> Result<Self, DecodeError> {
                match (from.read()?, from.read()?) {
                    $(($class, $id) => Ok(Self::$name { $($field: from.read()?),* }),)*
                    (class, id) => Err(DecodeError::UnknownMethod(class, id)),
                }
            }

            fn write(&self, to: &mut Writer<'_>) {
                self.ids().0.write(to);
                self.ids().1.write(to);
                match self { $(Self::$name { $($field),* } => { $($field.write(to);)* })* }
            }
        }
    };
}

methods! {
    10, 10, ConnectionStart { major: u8, minor: u8, properties: Table, mechanisms: Bytes, locales: Bytes }
    10, 11, ConnectionStartOk { properties: Table, mechanism: String, response: Bytes, locale: String }
    10, 30, ConnectionTune { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10, 31, ConnectionTuneOk { channel_max: u16, frame_max: u32, heartbeat: u16 }
    10, 40, ConnectionOpen { virtual_host: String, reserved: String, reserved_flag: bool }
    10, 41, ConnectionOpenOk { reserved: String }
    10, 50, ConnectionClose { code: u16, text: String, class: u16, method: u16 }
    10, 51, ConnectionCloseOk {}
    10, 70, ConnectionUpdateSecret { secret: Bytes, reason: String }
    10, 71, ConnectionUpdateSecretOk {}

    20, 10, ChannelOpen { reserved: String }
    20, 11, ChannelOpenOk { reserved: Bytes }
    20, 20, ChannelFlow { active: bool }
    20, 21, ChannelFlowOk { active: bool }
    20, 40, ChannelClose { code: u16, text: String, class: u16, method: u16 }
    20, 41, ChannelCloseOk {}

    30, 10, AccessRequest {
        realm: String, exclusive: bool, passive: bool, active: bool, write: bool, read: bool
    }
    30, 11, AccessRequestOk { ticket: u16 }

    40, 10, ExchangeDeclare {
        reserved: u16, exchange: String, kind: String, passive: bool, durable: bool,
        auto_delete: bool, internal: bool, no_wait: bool, arguments: Table
    }
    40, 11, ExchangeDeclareOk {}
    40, 20, ExchangeDelete { reserved: u16, exchange: String, if_unused: bool, no_wait: bool }
    40, 21, ExchangeDeleteOk {}
    40, 30, ExchangeBind {
        reserved: u16, destination: String, source: String, routing_key: String, no_wait: bool,
        arguments: Table
    }
    40, 31, ExchangeBindOk {}
    40, 40, ExchangeUnbind {
        reserved: u16, destination: String, source: String, routing_key: String, no_wait: bool,
        arguments: Table
    }
    40, 51, ExchangeUnbindOk {}

    50, 10, QueueDeclare {
        reserved: u16, queue: String, passive: bool, durable: bool, exclusive: bool,
        auto_delete: bool, no_wait: bool, arguments: Table
    }
    50, 11, QueueDeclareOk { queue: String, messages: u32, consumers: u32 }
    50, 20, QueueBind {
        reserved: u16, queue: String, exchange: String, routing_key: String, no_wait: bool,
        arguments: Table
    }
    50, 21, QueueBindOk {}
    50, 30, QueuePurge { reserved: u16, queue: String, no_wait: bool }
    50, 31, QueuePurgeOk { messages: u32 }
    50, 40, QueueDelete { reserved: u16, queue: String, if_unused: bool, if_empty: bool, no_wait: bool }
    50, 41, QueueDeleteOk { messages: u32 }
    50, 50, QueueUnbind {
        reserved: u16, queue: String, exchange: String, routing_key: String, arguments: Table
    }
    50, 51, QueueUnbindOk {}

    60, 10, BasicQos { prefetch_size: u32, prefetch_count: u16, global: bool }
    60, 11, BasicQosOk {}
    60, 20, BasicConsume {
        reserved: u16, queue: String, consumer_tag: String, no_local: bool, no_ack: bool,
        exclusive: bool, no_wait: bool, arguments: Table
    }
    60, 21, BasicConsumeOk { consumer_tag: String }
    60, 30, BasicCancel { consumer_tag: String, no_wait: bool }
    60, 31, BasicCancelOk { consumer_tag: String }
    60, 40, BasicPublish {
        reserved: u16, exchange: String, routing_key: String, mandatory: bool, immediate: bool
    }
    60, 50, BasicReturn { code: u16, text: String, exchange: String, routing_key: String }
    60, 60, BasicDeliver {
        consumer_tag: String, delivery_tag: u64, redelivered: bool, exchange: String,
        routing_key: String
    }
    60, 70, BasicGet { reserved: u16, queue: String, no_ack: bool }
    60, 71, BasicGetOk {
        delivery_tag: u64, redelivered: bool, exchange: String, routing_key: String, messages: u32
    }
    60, 72, BasicGetEmpty { reserved: String }
    60, 80, BasicAck { delivery_tag: u64, multiple: bool }
    60, 90, BasicReject { delivery_tag: u64, requeue: bool }
    60, 100, BasicRecoverAsync { requeue: bool }
    60, 110, BasicRecover { requeue: bool }
    60, 111, BasicRecoverOk {}
    60, 120, BasicNack { delivery_tag: u64, multiple: bool, requeue: bool }

    85, 10, ConfirmSelect { no_wait: bool }
    85, 11, ConfirmSelectOk {}

    90, 10, TxSelect {}
    90, 11, TxSelectOk {}
    90, 20, TxCommit {}
    90, 21, TxCommitOk {}
    90, 30, TxRollback {}
    90, 31, TxRollbackOk {}
}
