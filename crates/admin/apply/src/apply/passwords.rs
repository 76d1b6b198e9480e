//! `apply --update-passwords`: the existing users whose password differs from their `password_file`.

use std::collections::BTreeSet;

use tidelog_client::Client;
use tidelog_terminal::connection::can_log_in;
use tidelog_terminal::{Failure, Globals, secret};
use tidelog_types::Tree;

use super::plan::{Plan, Resource, Stage};
use crate::apply::declarations::Declarations;

/// The users to change, each with the new password.
#[derive(Default)]
pub(super) struct ChangedPasswords(Vec<(Resource, String)>);

impl ChangedPasswords {
    /// Tries each password, because setting the same one again would log out the user's clients.
    pub(super) async fn find(
        globals: &Globals,
        client: &Client,
        declared: &Declarations,
    ) -> Result<Self, Failure> {
        let mut changed = Self::default();
        if declared.users.is_empty() {
            return Ok(changed);
        }
        let users = client.security().users().await?;
        let existing = BTreeSet::from_items(users.into_iter().map(|user| user.name));
        for (location, spec) in &declared.users {
            let file = spec.password_file.as_ref().filter(|_| existing.contains(&spec.name));
            let Some(file) = file else { continue };
            let user = Resource::new("user", &spec.name, location);
            let password = secret::read_password(&location.resolve(file), "password_file")
                .map_err(|failure| user.locate(failure))?;
            if !can_log_in(globals, &spec.name, &password).await {
                changed.0.push((user, password));
            }
        }
        Ok(changed)
    }

    pub(super) fn plan<'a>(self, plan: &mut Plan<'a>, client: &'a Client) {
        for (user, password) in self.0 {
            let difference = user.compare("password", Some("(old)"), Some("(new)"));
            let name = user.name.clone();
            plan.add_at(Stage::Passwords, &user, difference, async move {
                client.security().set_password(&name, Some(&password)).await
            });
        }
    }
}
