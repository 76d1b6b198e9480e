//! Divides the memory for uncommitted messages among the users of the listener.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use tidelog_listener::auth::Principal;
use tidelog_listener::config::AuthorizationMode;
use tidelog_listener::{Budget, Core, Limit, Pool};
use tidelog_types::sync::MutexExt;

/// The budgets for the uncommitted messages of all connections.
#[derive(Debug)]
pub(crate) struct TransactionMemory {
    total: Pool,
    user_bytes_max: usize,
    /// The shares of the users that are connected. The anonymous user has no name.
    users: Mutex<BTreeMap<Option<String>, Weak<Budget>>>,
}

/// The budgets that one connection's uncommitted messages are charged to.
#[derive(Debug)]
pub(crate) struct TransactionBudgets {
    pub(crate) of_broker: Pool,
    pub(crate) of_user: Arc<Budget>,
}

impl TransactionMemory {
    /// A user gets half of the memory, so that it cannot stop the transactions of all others. Without
    /// access control there is only one user, which gets all of it.
    pub(crate) fn new(core: &Core) -> Self {
        let bytes = core.config().limits.receive_bytes.0 as usize;
        let has_users = core.authorization() == AuthorizationMode::Enforce;
        let user_bytes_max = if has_users { bytes / 2 } else { bytes };
        Self {
            total: Pool::new(Limit::ReceiveBytes, bytes),
            user_bytes_max,
            users: Mutex::default(),
        }
    }

    pub(crate) fn budgets_of(&self, principal: &Principal) -> TransactionBudgets {
        let name = if let Principal::User(name) = principal { Some(name.clone()) } else { None };
        let mut users = self.users.locked();
        let of_user = users.get(&name).and_then(Weak::upgrade).unwrap_or_else(|| {
            let share = Budget::new(self.user_bytes_max);
            users.retain(|_, share| share.strong_count() > 0);
            users.insert(name, Arc::downgrade(&share));
            share
        });
        TransactionBudgets { of_broker: self.total.clone(), of_user }
    }
}
