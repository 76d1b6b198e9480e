//! The user in whose name a route is made.

use tidelog_core::auth::Operation;
use tidelog_core::{Error, Session, invalid};
use tidelog_proto::v1;
use tidelog_state::queue::Delegator;
use tidelog_types::acl::validate_principal;

/// Who becomes the user of a new route.
#[derive(Clone, Debug, Default)]
pub(super) enum Maker {
    #[default]
    Caller,
    /// The user that the route had where it was exported from.
    Named(Option<Delegator>),
}

impl Maker {
    /// Checks the target's `RedriveAllowPolicy`, unless the route was exported with its user. That
    /// route may be older than the policy.
    pub(super) fn check_redrive(
        &self,
        machine: &tidelog_metadata::Machine,
        source: &crate::QualifiedName,
        target: &crate::DeadLetterTarget,
    ) -> Result<(), Error> {
        match self {
            Self::Caller => crate::redrive_sources::check(machine, source, target),
            Self::Named(_) => Ok(()),
        }
    }

    /// A file can name any user, so only a caller who could grant that user anything may name another.
    pub(super) fn named(session: &Session, user: Option<Delegator>) -> Result<Self, Error> {
        if let Some(Delegator { user, groups, .. }) = &user {
            let principal = format!("User:{user}");
            groups
                .iter()
                .chain([&principal])
                .try_for_each(|name| validate_principal(name))
                .map_err(|err| invalid(format!("invalid user of a route: {err}")))?;
        }
        let caller = session.as_delegator().map(|caller| caller.user);
        if !session.is_broker() && caller.as_ref() == user.as_ref().map(|user| &user.user) {
            return Ok(Self::Caller);
        }
        session.authorize_strictly(Operation::Alter).map_err(|error| Error {
            message: format!("{} to make a route for another user", error.message),
            ..error
        })?;
        Ok(Self::Named(user))
    }

    pub(super) fn requested(session: &Session, user: Option<v1::RouteUser>) -> Result<Self, Error> {
        let Some(v1::RouteUser { name, groups, host }) = user else { return Ok(Self::Caller) };
        let host = (!host.is_empty()).then(|| host.parse()).transpose();
        let mut user = Delegator { user: name, groups, ..Delegator::default() };
        user.host =
            host.map_err(|_| invalid("the host of a route's user must be an IP address"))?;
        Self::named(session, Some(user).filter(|user| !user.user.is_empty()))
    }
}
