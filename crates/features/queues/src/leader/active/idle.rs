//! Serves the requests of idle consumers without a round.
//!
//! A round visits every waiting worker and every consumer. Each consumer renews its attachment every few
//! seconds, and its wait every half minute. With a round for each, their cost would grow with the square of
//! their number.

use std::collections::BTreeSet;

use tidelog_proto::v1::InspectOperation;
use tidelog_proto::v1::dispatch_request::Operation;
use tidelog_state::queue::LeaseId;
use tokio::time::Instant;

use super::leasing::Waiter;
use crate::leader::active::{ActiveQueue, Body, Response};
use crate::leader::{Context, Job};

impl ActiveQueue {
    /// Serves a job that cannot change the queue, and returns when a round is due because of it. Gives any
    /// other job back. Every change causes a round, so the state is that of the last one.
    pub(crate) fn serve_idle(&mut self, cx: &Context, job: Job) -> Result<Option<Instant>, Job> {
        match job.operation {
            Operation::Inspect(inspect) if self.renews(inspect) => {
                let (queue, reply, body) = (job.queue, job.reply, Body::Progress);
                self.respond(cx, Response { queue, reply, body, needs_quorum: false });
                Ok(None)
            }
            Operation::Lease(request)
                if self.is_drained
                    && request.consumer != 0
                    && self.backlog.leased_under(LeaseId::new(request.lease)).next().is_none() =>
            {
                self.consumers.touch();
                let waiter = Waiter::new(cx, request, job.reply);
                let wake_at = waiter.wake_at();
                self.newcomers.push(waiter);
                Ok(Some(wake_at))
            }
            _ => Err(job),
        }
    }

    /// Adds the workers that have arrived since the last round. A repeated request replaces the earlier one.
    pub(crate) fn admit_newcomers(&mut self) {
        if self.newcomers.is_empty() {
            return;
        }
        let mut leases = BTreeSet::new();
        let mut newest = std::mem::take(&mut self.newcomers);
        newest.reverse();
        newest.retain(|waiter| leases.insert(waiter.lease()));
        self.waiters.retain(|waiter| !leases.contains(&waiter.lease()));
        self.waiters.extend(newest.into_iter().rev());
    }

    fn renews(&mut self, inspect: InspectOperation) -> bool {
        let InspectOperation { attach, exclusive, .. } = inspect;
        inspect == (InspectOperation { attach, exclusive, ..Default::default() })
            && !self.consumers.is_deleting()
            && self.consumers.renew(attach)
    }
}
