//! The methods that the public handles of all kinds of Raft group have in common.

/// Defines the common methods inside the `impl` of a type that has a `replica` field.
macro_rules! replica_methods {
    () => {
        /// Watches this replica's role and its current leader.
        #[must_use]
        pub fn leadership(&self) -> tokio::sync::watch::Receiver<$crate::Leadership> {
            self.replica.leadership.clone()
        }

        /// Transfers leadership to `to`, or to another voter if `to` does not take over in time.
        ///
        /// # Errors
        /// See [`TransferError`](crate::TransferError).
        pub async fn transfer_leader(
            &self,
            to: tidelog_types::NodeId,
        ) -> Result<(), $crate::TransferError> {
            Ok(self.replica.transfer(to).await?)
        }

        /// On the leader, returns the voters that could succeed it, best first.
        #[must_use]
        pub fn successors(&self) -> Vec<tidelog_types::NodeId> {
            self.replica.successors()
        }

        /// Makes one membership change towards `target`. Leader only. `term` is the term in which
        /// this node was elected, and the caller must have read `target` after that election. If
        /// this call is cancelled, the next call finishes the change.
        ///
        /// # Errors
        /// See [`MemberError`](crate::MemberError).
        pub async fn step_towards(
            &self,
            term: tidelog_types::Term,
            target: &$crate::Target,
        ) -> Result<$crate::MemberStep, $crate::MemberError> {
            self.replica.step_towards(term, target).await
        }

        /// Returns the replica's Raft state, for diagnostics.
        #[must_use]
        pub fn raft_status(&self) -> $crate::RaftStatus {
            self.replica.status()
        }
    };
}

pub(crate) use replica_methods;
