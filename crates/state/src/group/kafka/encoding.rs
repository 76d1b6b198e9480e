//! The format of a [`KafkaCommand`], and of a group's Kafka state in a snapshot.

use super::{
    Assignor, ClassicConsumer, ClassicGroup, ClassicMember, ClassicSettings, KafkaCommand,
    KafkaConsumer, Phase, Protocol,
};
use crate::codec::{DecodeError, Reader, Timeout, Writer};

stored! {
    enum KafkaCommand {
        1 => ClassicJoin { member, is_new, protocol_type, settings },
        2 => CompleteJoin { generation },
        3 => ClassicSync { member, generation, assignments; 1 => topics needs SAFE_DEFAULTS },
        4 => ClassicLeave { members },
        5 => ConsumerJoin { join, topics, assignor as ZeroForNone, client_host },
        6 => ConsumerSuspend { member },
        7 => Commit { member, instance, generation, offsets },
        8 => Forget,
        9 => Upgrade { join, topics, assignor as ZeroForNone, client_host, searched },
        10 => MixedJoin { member, is_new, settings, topics },
        11 => Downgrade,
        12 => CountIdle { since, interval },
        13 => ExpireOffsets { mark },
    };
    enum Assignor { 1 => Uniform, 2 => Range };
    struct ClassicSettings {
        instance, client_id, client_host, session_timeout as Timeout, rebalance_timeout as Timeout,
        protocols,
    };

    enum Protocol { 0 => Native, 1 => Consumer(consumers), 2 => Classic(group) };
    struct KafkaConsumer { assignor as ZeroForNone, client_host, is_suspended, classic since 4 };
    struct ClassicConsumer { settings, generation, assigned };
    struct ClassicGroup { phase, generation, protocol_type, protocol, leader, members };
    enum Phase { 0 => Empty, 1 => Preparing, 2 => Completing, 3 => Stable };
    struct ClassicMember { settings, assignment, has_joined };
}

/// An optional assignor as one byte.
struct ZeroForNone;

impl ZeroForNone {
    fn write(writer: &mut Writer, assignor: &Option<Assignor>) {
        match assignor {
            Some(assignor) => writer.write(assignor),
            None => writer.tag(0),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Option<Assignor>, DecodeError> {
        if reader.skip_tag(0) { Ok(None) } else { reader.read().map(Some) }
    }
}
