//! Every kind of a cluster's state, and what each way of moving state does with it.
//!
//! The state machines assign each of their fields to a [`Kind`], and [`Kind::treatment`] has no default.
//! So new state does not compile until every [`Path`] has decided on it. The commands report
//! [`Path::differences`], `docs/inventory.md` is generated from this table, and the twin test checks it.

use self::Treatment::{Carried, Reset};

/// A way of moving state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Path {
    /// `cluster restore`.
    ClusterRestore,
    /// `topic restore`.
    TopicRestore,
    /// `topic export`, and then `topic import`.
    Import,
    /// `topic copy`.
    Copy,
    /// `cluster export`, and then `apply`.
    ClusterExport,
    /// A mirror, and then `mirror promote`.
    Promotion,
    /// A mirror, and then `mirror failover`.
    Failover,
    /// `mirror rejoin`, from the promoted cluster to its former source.
    Rejoin,
}

/// What a path does with a kind of state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Treatment {
    /// The target has it, within this limit if the text is not empty.
    Carried(&'static str),
    /// The target lacks it, with this effect if the text is not empty. The command says so.
    Reset(&'static str),
    /// The command fails under this condition.
    Refused(&'static str),
}

const ALL: Treatment = Carried("");
const NONE: Treatment = Reset("");
const STAYS: Treatment = Carried("the cluster is the same");
const RESTARTS: Treatment = Reset("they start again");
const OWN: Treatment = Reset("the cluster keeps its own");
const LATE: Treatment = Carried("as of the last pass");
const MERGED: Treatment = Carried("this cluster's own changes stay");

macro_rules! kinds {
    ($($kind:ident $name:literal $description:literal $treatments:expr;)*) => {
        /// A kind of state.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Kind {
            $(#[doc = $description] $kind,)*
        }

        impl Kind {
            /// All kinds, with their names and descriptions.
            pub const ALL: &[(Self, &str, &str)] = &[$((Self::$kind, $name, $description),)*];

            /// What `path` does with this kind.
            #[must_use]
            pub const fn treatment(self, path: Path) -> Treatment {
                let treatments: [Treatment; Path::COUNT] = match self {
                    $(Self::$kind => $treatments,)*
                };
                treatments[path as usize]
            }
        }
    };
}

// The treatments are in the order of `Path`.
kinds! {
    Records "records" "Committed records, with their timestamps and headers"
        [Carried("as far as they were uploaded"), Carried("as far as they were uploaded"), ALL, ALL, NONE,
         ALL, Carried("those that have arrived"), Carried("those that only this cluster has stay")];
    Offsets "offsets" "The offsets of records, and the log start"
        [Carried("a gap follows"), Carried("a gap follows"), Reset("they start at 0"), Reset("they start at 0"), NONE,
         ALL, Carried("a gap follows"), Carried("a diverged topic is refused")];
    AppendTimes "append-times" "The times from which retention counts"
        [Carried("except in compacted topics"), Carried("except in compacted topics"), RESTARTS, RESTARTS, NONE,
         Reset("they count from the copy"), Reset("they count from the copy"), Reset("they count from the copy")];
    Producers "producers" "Sequence numbers, transactional ids, the bounds of transactions, and leader epochs"
        [NONE, NONE, NONE, NONE, NONE,
         NONE, NONE, NONE];
    KeyVersions "key-versions" "The versions of keys"
        [ALL, ALL, ALL, ALL, NONE,
         ALL, Carried("lost versions are assigned again"), ALL];
    TopicIds "topic-ids" "The ids of topics"
        [ALL, NONE, NONE, NONE, NONE,
         NONE, NONE, OWN];
    Partitions "partitions" "Topics, with their partition counts and replication factors"
        [Carried("a smaller cluster lowers the factor"), ALL, ALL, Reset("the command sets the count"), ALL,
         Carried("with this cluster's default factor"), LATE, ALL];
    TopicConfigs "topic-configs" "The configs of topics"
        [ALL, ALL, ALL, ALL, ALL,
         ALL, LATE, Carried("unless they would delete records that only this cluster has")];
    SiteConfigs "site-configs" "Those that suit a cluster's own brokers: replication, durability, leaders and tiering"
        [ALL, ALL, ALL, ALL, ALL,
         OWN, OWN, OWN];
    Defaults "defaults" "The cluster's default configs"
        [ALL, STAYS, Reset("inherited values become the topic's own"), STAYS, ALL,
         Reset("inherited values become the topic's own"), Reset("inherited values become the topic's own"), Reset("inherited values become the topic's own")];
    WriteModes "write-modes" "Whether a topic is read-only"
        [ALL, ALL, Reset("the topic is writable"), Reset("the copy is writable"), NONE,
         Carried("of a Tidelog source"), LATE, Carried("with the next promotion")];
    DeletedTopics "deleted-topics" "Deleted topics that can be restored"
        [ALL, STAYS, NONE, STAYS, NONE,
         OWN, OWN, OWN];
    GroupOffsets "group-offsets" "Committed offsets, with their metadata"
        [Carried("rewound to the complete time"), ALL, ALL, Treatment::Refused("while a group is behind, without `--force`; the others start at the end, without metadata"), NONE,
         ALL, Carried("rewound to the complete time"), ALL];
    GroupMembers "group-members" "The members and epochs of groups, and the times of their commits"
        [NONE, NONE, NONE, NONE, NONE,
         NONE, NONE, NONE];
    Queues "queues" "Queues and share groups, with their settings"
        [Carried("except exclusive ones"), NONE, Carried("except exclusive ones, and not with `--into`"), NONE, Carried("except temporary ones and share groups"),
         Carried("except temporary ones"), LATE, ALL];
    QueueProgress "queue-progress" "Unfinished records, with their failures and delays"
        [ALL, NONE, ALL, Treatment::Refused("while a queue has any, without `--force`"), NONE,
         Carried("of a Kafka share group, its start offsets"), LATE, ALL];
    QueueLeases "queue-leases" "Leases, consumers, and dead letters that are being written or set aside"
        [Reset("leased records are delivered again"), NONE, Reset("their records are delivered again"), NONE, NONE,
         Reset("their records are delivered again"), Reset("their records are delivered again"), Reset("their records are delivered again")];
    QueueTtls "queue-ttls" "The time that messages have left"
        [RESTARTS, NONE, RESTARTS, NONE, NONE,
         RESTARTS, RESTARTS, RESTARTS];
    QueueHistory "queue-history" "Drop counters, and the records that a redrive can revive"
        [ALL, NONE, Reset("a redrive sends copies"), NONE, NONE,
         Reset("a redrive sends copies"), Reset("a redrive sends copies"), OWN];
    Exchanges "exchanges" "Exchanges and bindings, with their users"
        [ALL, Reset("the topic's queues have no bindings"), Carried("those that lead to the topic's queues"), STAYS, ALL,
         Carried("those that match `--topics` or lead to a copied queue"), LATE, ALL];
    Schemas "schemas" "Schemas with their ids, and subjects with their settings"
        [Carried("the next id skips 1,000"), STAYS, Carried("those of the topic and its records"), Carried("the copy gets the subjects"), Carried("subjects that have a version, without ids and modes"),
         Carried("from the source's `[registry]`; the next id skips 100,000"), Carried("the next id skips 100,000"), Carried("this cluster's own keep their ids")];
    SchemaHistory "schema-history" "Deleted versions, version numbers, and whether a subject inherits a setting"
        [ALL, STAYS, NONE, Reset("versions count from 1"), NONE,
         Carried("permanently deleted versions stay as soft-deleted"), LATE, ALL];
    Users "users" "Users and their passwords"
        [Carried("existing users keep their passwords"), STAYS, NONE, STAYS, Carried("without passwords"),
         Carried("with `--users`"), LATE, MERGED];
    Tokens "tokens" "API tokens"
        [ALL, STAYS, NONE, STAYS, NONE,
         Carried("with `--users`"), LATE, MERGED];
    Acls "acls" "ACLs"
        [ALL, Carried("they apply by name"), NONE, Reset("those of the new name apply"), ALL,
         Carried("with `--acls`"), LATE, MERGED];
    Quotas "quotas" "Quotas"
        [ALL, STAYS, NONE, STAYS, ALL,
         Carried("with `--users`"), LATE, MERGED];
    Mirrors "mirrors" "Mirrors, and what they know about their sources"
        [Carried("they are paused"), Reset("a copy comes back read-only"), NONE, Treatment::Refused("for a topic that is not promoted"), NONE,
         OWN, OWN, OWN];
    Brokers "brokers" "The cluster's id and feature level, brokers, placement, Raft state and creation times"
        [NONE, NONE, NONE, NONE, NONE,
         NONE, NONE, NONE];
}

impl Kind {
    /// The kind of the topic config with this name.
    #[must_use]
    pub fn of_config(name: &str) -> Self {
        const SITE_PREFIXES: &[&str] = &[
            "durability",
            "leader.",
            "follower.",
            "min.insync.",
            "unclean.",
            "remote.",
            "local.retention.",
        ];
        if SITE_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            Self::SiteConfigs
        } else {
            Self::TopicConfigs
        }
    }

    /// The name in the manual.
    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }

    /// Whether the target of `path` has this kind.
    #[must_use]
    pub const fn is_carried_by(self, path: Path) -> bool {
        matches!(self.treatment(path), Carried(_))
    }
}

impl Path {
    const COUNT: usize = Self::ALL.len();

    /// All paths, with their commands.
    pub const ALL: &[(Self, &str)] = &[
        (Self::ClusterRestore, "cluster restore"),
        (Self::TopicRestore, "topic restore"),
        (Self::Import, "topic import"),
        (Self::Copy, "topic copy"),
        (Self::ClusterExport, "cluster export"),
        (Self::Promotion, "mirror promote"),
        (Self::Failover, "mirror failover"),
        (Self::Rejoin, "mirror rejoin"),
    ];

    /// The names of the kinds that the path resets.
    #[must_use]
    pub fn reset_kinds(self) -> Vec<&'static str> {
        let reset = Kind::ALL.iter().filter(|(kind, ..)| matches!(kind.treatment(self), Reset(_)));
        reset.map(|(_, name, _)| *name).collect()
    }

    /// A sentence that names those kinds.
    #[must_use]
    pub fn differences(self) -> String {
        format!("not carried over (see docs/inventory.md): {}", self.reset_kinds().join(", "))
    }
}
