//! A route's user in cluster files, and a lookup of the cluster's current routes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use tidelog_client::queue::{Route, RouteKind, RouteUser};
use tidelog_client::{Client, Error};
use tidelog_terminal::principal::user_name;
use tidelog_types::CollectTree;

/// An empty name stands for no user.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(
    untagged,
    deny_unknown_fields,
    expecting = "a user must be a name, or a table with name, groups and host"
)]
pub(crate) enum RouteUserSpec {
    Name(String),
    Table {
        name: String,
        #[serde(default)]
        groups: Vec<String>,
        host: Option<String>,
    },
}

/// The cluster's routes, by namespace, source and kind.
#[derive(Debug, Default)]
pub(crate) struct Routes(BTreeMap<(String, String, RouteKind), Route>);

impl RouteUserSpec {
    pub(crate) fn user(&self) -> Result<RouteUser, String> {
        let (Self::Name(name) | Self::Table { name, .. }) = self;
        let mut user = RouteUser::default();
        if !name.is_empty() {
            user.name = user_name(name).map_err(|problem| format!("invalid user: {problem}"))?;
        }
        if let Self::Table { groups, host, .. } = self {
            user.groups.clone_from(groups);
            user.host.clone_from(host);
        }
        Ok(user)
    }
}

impl From<RouteUser> for RouteUserSpec {
    fn from(RouteUser { name, groups, host, .. }: RouteUser) -> Self {
        if groups.is_empty() && host.is_none() {
            Self::Name(name)
        } else {
            Self::Table { name, groups, host }
        }
    }
}

impl Routes {
    pub(crate) async fn load(client: &Client) -> Result<Self, Error> {
        let keyed = |route: Route| {
            ((route.namespace.clone(), route.source.clone(), route.kind.clone()), route)
        };
        Ok(Self(client.routes().await?.into_iter().map(keyed).collect_tree()))
    }

    pub(crate) fn find(&self, namespace: &str, source: &str, kind: RouteKind) -> Option<&Route> {
        self.0.get(&(namespace.to_owned(), source.to_owned(), kind))
    }

    /// The user of a route, for an export.
    pub(crate) fn user_of(
        &self,
        namespace: &str,
        source: &str,
        kind: RouteKind,
    ) -> Option<RouteUserSpec> {
        self.find(namespace, source, kind).map(|route| route.user.clone().into())
    }

    /// Forgets the routes that have no user.
    pub(crate) fn retain_with_user(&mut self) {
        self.0.retain(|_, route| !route.user.name.is_empty());
    }
}
