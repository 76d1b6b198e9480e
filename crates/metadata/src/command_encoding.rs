//! The format of the commands in the metadata log.

use crate::machine::legacy::{FormAtFirstLevel, RaisedLevel};
use crate::software::SoftwareAsAddress;
use crate::{
    AssignmentTarget, BrokerSpec, Command, ConfigChange, ConfigScope, LeaderReport, MembersReport,
    PartitionMove,
};

encode_and_decode!(Command, "metadata command");

stored! {
    enum Command {
        2 => RegisterBroker { broker },
        3 => RenewBroker { broker, token },
        4 => CreateTopic {
            topic, name, partitions, replication_factor, configs, rotation, unreachable,
        },
        5 => DeleteTopic { topic },
        6 => SetConfigs { scope, changes },
        7 => ReportLeaders { reports },
        8 => ReportDeleted { node, topics },
        9 => AllocateProducerIds { broker },
        10 => AddPartitions { topic, partitions, rotation, unreachable },
        11 => MovePartitions { moves },
        12 => ReportMembers { reports },
        13 => ReportLeft { node, groups },
        14 => DrainBroker { broker, draining },
        15 => RemoveBroker { broker },
        16 => FinalizeUpgrade { level },
        17 => FormCluster { cluster, level was RaisedLevel, brokers },
        18 => JoinBroker { token },
        19 => CreateAssigned { topic, target, assignments, unreachable },
        20 => ChangeSecurity { changes },
        21 => ChangeQueues { change },
        22 => ChangeSchemas { change },
        23 => ChangeMirror { name, change },
        24 => SetReadOnly { topics, is_read_only },
        25 => ChangeTiering { change },
        26 => Balance { moves },
        27 => SetClusterSettings { changes },
        28 => FreezeForPromotion { topics, cluster },
        29 => ReportMove { report },
        30 => ConfirmKeyPlacement { topic, hash },
    } was FormAtFirstLevel;
    struct BrokerSpec { id, incarnation, rack, addresses & software as SoftwareAsAddress };
    enum AssignmentTarget { 0 => NewTopic { name, configs }, 1 => ExistingTopic { first_partition } };
    enum ConfigScope { 0 => Cluster, 1 => Topic(topic) };
    struct ConfigChange { key, value };
    struct LeaderReport { group, term, leader };
    struct PartitionMove { group, replicas };
    struct MembersReport { group, at, voters, revision };
}
