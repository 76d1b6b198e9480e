//! The formats of the tiering tables and of their changes.

use tidelog_state::codec::{DecodeError, Reader, TAGGED, Writer};

use super::{DeletedTopic, RestorePlan, TieringChange, TieringTables};

const PLANNED: u8 = 9;

stored! {
    enum TieringChange {
        1 => Stage { token, position, part },
        2 => RestoreCluster { token, gap, unreachable },
        3 => RestoreTopic { deleted, topic, name, gap, unreachable },
        4 => Finish(topics),
        5 => TakeOver,
        6 => Expire(topic),
        7 => Forget(topic),
        8 => Claim { stored, next },
        PLANNED => Planned(plan, restore as Unplanned),
    };
    struct TieringTables {
        ancestors, deleted, restoring, taken_over, predecessors, is_restoring_cluster,
        queue_id_base, staged, claims since TAGGED, plan since TAGGED,
    };
    struct DeletedTopic {
        name, time, partitions, origins, is_expired, replication_factor, configs,
        is_read_only since TAGGED,
    };
    struct RestorePlan {
        ends, read_only, coordinators, rewind_to, fingerprint;
        1 => accepts_loss needs REPORTS, 2 => report needs REPORTS,
    };
}

/// Any change other than `Planned`. Nested plans could overflow the reader's stack.
struct Unplanned;

impl Unplanned {
    fn write(writer: &mut Writer, change: &TieringChange) {
        writer.write(change);
    }

    fn read(reader: &mut Reader<'_>) -> Result<Box<TieringChange>, DecodeError> {
        if reader.skip_tag(PLANNED) { Err(reader.malformed()) } else { reader.read() }
    }
}
