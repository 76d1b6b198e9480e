//! The format of the consumer group commands.

use super::{Command, Committer, Consumer, Join, OffsetChange, Subscription, Topics};
use crate::codec::Timeout;

encode_and_decode!(Command, "group command");

stored! {
    enum Command {
        1 => Join { group, join, topics },
        2 => Acknowledge { group, member, holdings },
        3 => Leave { group, member },
        4 => Expire { group, member, revision },
        5 => Resolve { group, topics },
        6 => Commit { group, committer, offsets },
        7 => Seek { group, token, offsets },
        8 => Delete { group },
        9 => DeleteOffsets { group, partitions },
        10 => Kafka { group, command },
        11 => StageOffsets { group, producer, number, consumer, offsets },
        12 => EndTransaction { group, marker },
        13 => Restore { group, offsets },
    };
    struct Join {
        member, instance, client_id, subscription, session_timeout as Timeout,
        rebalance_timeout as Timeout,
    };
    struct Subscription { topics, pattern };
    struct Topics { known, matched };
    struct Committer { member, epoch };
    enum Consumer { 0 => Native(committer), 1 => Kafka { member, instance, generation } };
    struct OffsetChange { topic, name, partition, offset, leader_epoch, metadata };
}
