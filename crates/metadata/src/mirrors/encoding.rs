//! The formats of mirrors, in commands and in the metadata snapshot.

use super::{Mirror, MirrorChange, MirrorSettings, MirrorTables, TopicMode};

stored! {
    enum MirrorChange {
        1 => Put(settings),
        2 => Pause,
        3 => Resume,
        4 => Delete,
        5 => CreateTopic { topic, source_id, name, partitions, configs, unreachable },
        6 => Adopt(topics),
        7 => Promote { topics, gap },
        8 => CopySecurity(changes),
        9 => Record(section, changes),
        10 => ReserveSchemaIds(last),
        11 => DropQueue(id),
        12 => MarkUsed(topic),
        13 => Inherit { source_cluster, is_first, changes },
        14 => Release(topics),
    };
    struct MirrorTables { mirrors, topics };
    struct Mirror { settings, is_paused, is_finished, promoted, copied };
    struct MirrorSettings {
        source_cluster, topics, groups, copies_schemas, copies_acls, copies_users,
        has_own_retention; 1 => excluded_topics needs REPORTS,
    };
    struct TopicMode {
        mode, revision, mirror, source_id, gap, gap_partitions; 1 => promoted_by needs REPORTS,
    };
}
