//! The transaction coordinator.

use std::collections::BTreeSet;
use std::time::Duration;

use tidelog_state::group::Machine;
use tidelog_state::transaction::{
    Command, IDLE_MS_MAX, IDS_MAX, PARTICIPANTS_MAX, Participant, Phase, Protocol, Transaction,
};
use tidelog_types::transaction::TransactionResult::{self, Abort, Commit};
use tidelog_types::transaction::{ProducerIdentity, TransactionNumber};
use tidelog_types::{
    ErrorCode, PartitionId, ProducerId, RaftGroupId, Timestamp, TopicId, TransactionalId,
};

use super::{identity, marker, next_position, pin};

const TIMEOUT: Duration = Duration::from_secs(60);

type Reply = Result<ProducerIdentity, ErrorCode>;

fn id() -> TransactionalId {
    "teller".parse().unwrap()
}

fn partition(number: u32) -> Participant {
    Participant::Partition(RaftGroupId::new(TopicId(77), PartitionId(number)))
}

/// A coordinator that records its commands. New producers get the ids from 1.
#[derive(Default)]
pub(super) struct Coordinator {
    pub(super) machine: Machine,
    now: i64,
    spares: i64,
    commands: Vec<Command>,
}

impl Coordinator {
    /// A coordinator at which producer 1 with epoch 0 has opened transaction 1 on partition 0.
    pub(super) fn with_open_transaction() -> Self {
        let mut coordinator = Self::default();
        let producer = coordinator.init(None, 0).unwrap();
        coordinator.add(producer).unwrap();
        coordinator
    }

    fn apply(&mut self, command: Command) -> Reply {
        let position = next_position(self.machine.applied());
        let reply = self.machine.apply_transaction(position, &command, Timestamp(self.now));
        self.commands.push(command);
        reply.map(|outcome| outcome.producer).map_err(|rejection| rejection.code)
    }

    fn transaction(&self) -> &Transaction {
        self.machine.transactions().get("teller").unwrap()
    }

    fn spare(&mut self, id: &TransactionalId) -> Option<ProducerId> {
        let is_needed =
            self.machine.transactions().get(id.as_str()).is_none_or(Transaction::needs_spare);
        self.spares += i64::from(is_needed);
        is_needed.then_some(ProducerId(self.spares))
    }

    fn init(&mut self, held: Option<ProducerIdentity>, token: u64) -> Reply {
        let spare = self.spare(&id());
        self.apply(Command::Init { id: id(), held, token, timeout: TIMEOUT, spare })
    }

    fn init_other(&mut self, name: &str) {
        let id = name.parse().unwrap();
        let spare = self.spare(&id);
        self.apply(Command::Init { id, held: None, token: 0, timeout: TIMEOUT, spare }).unwrap();
    }

    fn add(&mut self, producer: ProducerIdentity) -> Reply {
        self.apply(Command::Add { id: id(), producer, participants: [partition(0)].into() })
    }

    fn end_v1(&mut self, producer: ProducerIdentity, result: TransactionResult) -> Reply {
        self.end(producer, result, Protocol::V1 { number: self.transaction().number() })
    }

    fn end(
        &mut self,
        producer: ProducerIdentity,
        result: TransactionResult,
        protocol: Protocol,
    ) -> Reply {
        let spare = self.spare(&id());
        self.apply(Command::End { id: id(), producer, result, protocol, spare })
    }

    fn abort(&mut self, number: u32) {
        let (number, spare) = (TransactionNumber::new(number), self.spare(&id()));
        self.apply(Command::Abort { id: id(), number, spare }).unwrap();
    }

    fn complete(&mut self) {
        self.apply(Command::Complete { id: id(), number: self.transaction().number() }).unwrap();
    }
}

#[test]
fn a_new_producer_fences_the_old_one_and_aborts_its_transaction() {
    let (mut coordinator, old) = (Coordinator::with_open_transaction(), identity(1, 0));
    let new = coordinator.init(None, 0).unwrap();
    assert_eq!(new, identity(1, 1));
    assert_eq!(coordinator.transaction().phase(), Phase::Prepare(marker(new, 1, Abort)));
    assert_eq!(coordinator.add(new), Err(ErrorCode::ConcurrentTransactions));
    coordinator.complete();
    assert_eq!(coordinator.add(old), Err(ErrorCode::ProducerFenced));
    assert_eq!(coordinator.end_v1(old, Commit), Err(ErrorCode::ProducerFenced));
    assert_eq!(coordinator.init(Some(old), 0), Err(ErrorCode::ProducerFenced));
    assert_eq!(coordinator.add(new), Ok(new));
}

#[test]
fn a_repeated_init_gets_the_same_identity() {
    let mut coordinator = Coordinator::default();
    let first = coordinator.init(None, 9).unwrap();
    assert_eq!((first, coordinator.init(None, 9)), (identity(1, 0), Ok(first)));
    assert_eq!(coordinator.init(Some(first), 0), Ok(identity(1, 1)));
    assert_eq!(coordinator.init(Some(first), 0), Ok(identity(1, 1)));
}

#[test]
fn exhausted_epochs_rotate_the_producer_id() {
    let mut coordinator = Coordinator::default();
    let last =
        (0..i16::MAX).map(|_| coordinator.init(None, 0).unwrap()).reduce(|_, it| it).unwrap();
    assert_eq!(last, identity(1, i16::MAX - 1));
    coordinator.add(last).unwrap();
    assert_eq!(coordinator.end(last, Commit, Protocol::V2), Ok(identity(2, 0)));
    let fencing = marker(identity(1, i16::MAX), 1, Commit);
    assert_eq!(coordinator.transaction().phase(), Phase::Prepare(fencing));
    assert_eq!(coordinator.end(last, Commit, Protocol::V2), Ok(identity(2, 0)));
}

#[test]
fn a_decision_can_be_repeated_but_not_changed() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    assert_eq!(coordinator.end(producer, Commit, Protocol::V2), Ok(identity(1, 1)));
    coordinator.abort(1);
    assert_eq!(coordinator.end(producer, Abort, Protocol::V2), Err(ErrorCode::InvalidTxnState));
    coordinator.complete();
    assert_eq!(coordinator.transaction().phase(), Phase::Complete(Commit));
    assert_eq!(coordinator.end(producer, Commit, Protocol::V2), Ok(identity(1, 1)));
    assert_eq!(coordinator.end_v1(producer, Commit), Ok(identity(1, 1)));
}

#[test]
fn a_late_v2_request_does_not_touch_the_next_transaction() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    let next = coordinator.end(producer, Abort, Protocol::V2).unwrap();
    coordinator.complete();
    coordinator.add(next).unwrap();
    assert_eq!(coordinator.end(producer, Abort, Protocol::V2), Ok(next));
    assert!(coordinator.add(producer).is_err());
    assert_eq!(coordinator.transaction().phase(), Phase::Ongoing);
}

#[test]
fn a_command_ends_only_the_transaction_that_its_proposer_saw() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    let first = Protocol::V1 { number: TransactionNumber::new(1) };
    coordinator.end(producer, Commit, first).unwrap();
    coordinator.complete();
    coordinator.add(producer).unwrap();
    assert_eq!(coordinator.end(producer, Commit, first), Err(ErrorCode::ConcurrentTransactions));
    coordinator.abort(1);
    assert_eq!(coordinator.transaction().phase(), Phase::Ongoing);
}

#[test]
fn an_expired_transaction_cannot_commit_but_its_producer_can_recover() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    assert!(!coordinator.transaction().is_expired(Timestamp(60_000)));
    assert!(coordinator.transaction().is_expired(Timestamp(60_001)));
    coordinator.abort(1);
    coordinator.complete();
    assert_eq!(coordinator.end_v1(producer, Commit), Err(ErrorCode::TransactionAbortable));
    assert_eq!(coordinator.init(Some(producer), 0), Ok(identity(1, 1)));
}

#[test]
fn a_write_is_verified_only_for_a_participant_of_the_open_transaction() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    let verify = |coordinator: &Coordinator, number| {
        coordinator.transaction().verify(producer, &partition(number)).map_err(|it| it.code)
    };
    assert_eq!(verify(&coordinator, 0), Ok(TransactionNumber::new(1)));
    assert_eq!(verify(&coordinator, 1), Err(ErrorCode::InvalidTxnState));
    coordinator.end_v1(producer, Commit).unwrap();
    assert_eq!(verify(&coordinator, 0), Err(ErrorCode::InvalidTxnState));
}

#[test]
fn a_transaction_has_a_limited_number_of_participants() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    let participants = (1..=PARTICIPANTS_MAX as u32).map(partition).collect();
    let refused = coordinator.apply(Command::Add { id: id(), producer, participants });
    assert_eq!(refused, Err(ErrorCode::InvalidRequest));
    assert_eq!(coordinator.transaction().participants().len(), 1);
}

#[test]
fn idle_ids_expire_by_age_and_by_number_but_open_transactions_stay() {
    let mut coordinator = Coordinator::with_open_transaction();
    coordinator.init_other("old");
    coordinator.now = IDLE_MS_MAX + 1;
    coordinator.init_other("first");
    assert!(coordinator.machine.transactions().get("old").is_none());
    coordinator.now += 1;
    (1..IDS_MAX).for_each(|n| coordinator.init_other(&format!("checkpoint-{n}")));
    assert_eq!(coordinator.machine.transactions().len(), IDS_MAX);
    assert!(coordinator.machine.transactions().get("first").is_none());
    assert_eq!(coordinator.transaction().phase(), Phase::Ongoing);
}

#[test]
fn commands_keep_their_encoding() {
    let (mut coordinator, producer) = (Coordinator::with_open_transaction(), identity(1, 0));
    let participants = BTreeSet::from([partition(3), Participant::Group("bank".parse().unwrap())]);
    coordinator.apply(Command::Add { id: id(), producer, participants }).unwrap();
    coordinator.end_v1(producer, Commit).unwrap();
    coordinator.complete();
    let next = coordinator.init(Some(producer), 5).unwrap();
    coordinator.end(next, Abort, Protocol::V2).unwrap();
    coordinator.abort(1);
    pin("transaction_commands_v1.hex", &coordinator.commands, Command::encode, Command::decode);
}
