//! A subscription's flow control: credit and acknowledgements from the client, and records to it.

use tidelog_proto::v1::subscribe_request::Request as ClientRequest;
use tidelog_proto::v1::subscribe_response::Response as ResponseBody;
use tidelog_proto::v1::{
    Error, SubscribeAck, SubscribeRecords, SubscribeRequest, SubscribeResponse,
};
use tokio::time::Instant;

use super::Subscriber;
use crate::groups::subscribe::membership::PartitionKey;
use crate::groups::subscribe::owned::OwnedPartition;
use crate::groups::subscribe::puller::{Chunk, Read};
use crate::limits;
use crate::request::{at_most, invalid};

/// The maximum number of records in a response.
const RESPONSE_RECORDS_MAX: usize = 500;

impl Subscriber {
    pub(super) fn handle_request(&mut self, request: SubscribeRequest) -> Result<(), Error> {
        match request.request {
            Some(ClientRequest::Credit(credit)) => {
                let credit = self.credit.saturating_add(credit.records);
                self.credit = credit.min(limits::SUBSCRIBE_CREDIT_MAX);
                Ok(())
            }
            Some(ClientRequest::Ack(SubscribeAck { topic, partition, offsets, granted_epoch })) => {
                at_most(offsets.len(), limits::SUBSCRIBE_CREDIT_MAX as usize, "offsets")?;
                let name = (topic, partition);
                let counts = |held: &&mut OwnedPartition| {
                    granted_epoch == 0 || granted_epoch == held.granted
                };
                if let Some(held) = self.held.get_mut(&name) {
                    let held = Some(held).filter(counts);
                    self.outstanding -= held.map_or(0, |held| held.acknowledge(&offsets));
                } else if let Some(held) = self.find(&name).filter(counts) {
                    // The partition is being revoked. Still record the acknowledgements, so that
                    // the next owner does not receive these records again.
                    held.acknowledge(&offsets);
                }
                Ok(())
            }
            Some(ClientRequest::Open(_)) => Err(invalid("the subscription is already open")),
            None => {
                Err(invalid("the request is empty: it must grant credit or acknowledge records"))
            }
        }
    }

    /// Sends as many records as the client's flow-control credit and HTTP/2 allow. The partitions
    /// take turns, with one response each. Returns whether more responses are waiting for HTTP/2 to
    /// accept them.
    pub(super) fn send(&mut self) -> bool {
        loop {
            let Ok(permit) = self.responses.try_reserve() else {
                return !self.queued.is_empty() || self.next_to_send().is_some();
            };
            let (body, memory) = if self.queued.is_empty() {
                let Some((name, most)) = self.next_to_send() else { return false };
                let held = self.held.get_mut(&name).expect("it was just found");
                let (records, bytes) = held.send(most, limits::SUBSCRIBE_CHUNK_BYTES_MAX);
                let granted_epoch = held.granted;
                let memory =
                    self.session.core.subscribed.reserve_anyway(self.session.account(), bytes);
                self.credit -= records.len() as u32;
                self.outstanding += records.len();
                self.demand.count_sent(records.len());
                let (topic, partition) = name.clone();
                self.turn = Some(name);
                let sent = SubscribeRecords { topic, partition, records, granted_epoch };
                (ResponseBody::Records(sent), Some(memory))
            } else {
                (self.queued.remove(0), None)
            };
            permit.send((Ok(SubscribeResponse { response: Some(body) }), memory));
        }
    }

    /// The next partition that has buffered records, and how many of them may be sent to the
    /// client.
    fn next_to_send(&self) -> Option<(PartitionKey, usize)> {
        let most = self.may_send();
        if most == 0 {
            return None;
        }
        let has = |(_, held): &(&PartitionKey, &OwnedPartition)| held.can_send();
        let after = self.turn.as_ref().and_then(|turn| {
            let behind = (std::ops::Bound::Excluded(turn), std::ops::Bound::Unbounded);
            self.held.range::<PartitionKey, _>(behind).find(has)
        });
        after.or_else(|| self.held.iter().find(has)).map(|(name, _)| (name.clone(), most))
    }

    /// The maximum number of records in the next response.
    fn may_send(&self) -> usize {
        let window = (limits::SUBSCRIBE_CREDIT_MAX as usize).saturating_sub(self.outstanding);
        (self.credit as usize).min(window).min(RESPONSE_RECORDS_MAX)
    }

    /// Requests more chunks if the client has credit and will soon need them, so that reading overlaps
    /// with sending.
    pub(super) fn read_ahead(&mut self) {
        let pending: usize = self.held.values().map(OwnedPartition::pending_bytes).sum();
        let records: usize = self.held.values().map(OwnedPartition::pending_records).sum();
        if records < self.demand.update(self.credit)
            && self.may_send() > 0
            && pending < limits::SUBSCRIBE_CHUNK_BYTES_MAX
        {
            self.held.values_mut().for_each(OwnedPartition::read_ahead);
        }
    }

    pub(super) fn receive(&mut self, chunk: Chunk) -> Result<(), Error> {
        // Discard a chunk that was read for an earlier assignment of this partition.
        let is_of = |held: &&mut OwnedPartition| held.puller.number == chunk.by;
        if self.find(&chunk.partition).filter(is_of).is_none() {
            return Ok(());
        }
        if chunk.read.is_err() && self.leaving.remove(&chunk.partition).is_some() {
            // The read failed, but the partition is being revoked anyway. Release it now instead of
            // failing the stream.
            self.send_heartbeat();
            return Ok(());
        }
        let Some(held) = self.find(&chunk.partition) else { return Ok(()) };
        match chunk.read? {
            Read::Begins(offset) => {
                held.begin(offset);
                self.commit_due = Instant::now();
            }
            Read::Records(records, reservation) => held.receive(records, reservation),
        }
        Ok(())
    }
}
