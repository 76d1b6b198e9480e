//! Accepts the access tokens of an OIDC provider, and keeps its public keys up to date.
//!
//! The configuration decides where the keys come from, and a token never does. If they cannot be
//! read again, the known keys stay in use, so an outage of the provider doesn't lock out clients
//! that have a token. A set that can be read replaces them, even if it is empty.

mod download;
mod source;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tidelog_auth::jwt::{Claims, Jwt, KeySet};
use tidelog_types::acl::validate_principal;
use tidelog_types::sync::MutexExt;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tracing::{info, warn};

use self::source::Source;
use super::authenticator::Failure;
use super::login::{Login, Proof};
use crate::Core;
use crate::config::OidcConfig;
use crate::limits::LOGIN_WAIT_MAX;

/// How often the keys are downloaded, which bounds how long a withdrawn key is accepted.
const DOWNLOAD_INTERVAL: Duration = Duration::from_secs(300);

/// How often a file is read, and how soon a failed download is retried.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The shortest time between two refreshes that tokens with unknown keys cause.
const UNKNOWN_KEY_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct Oidc {
    keys: watch::Sender<Keys>,
    refresh_now: Notify,
    /// When a token last caused a refresh, and how many refreshes had finished by then.
    forced: Mutex<Option<(Instant, u64)>>,
}

#[derive(Debug, Default)]
struct Keys {
    set: Option<Arc<KeySet>>,
    /// The number of finished refreshes, including failed ones.
    refreshes: u64,
    /// Why the last refresh failed, if it did.
    problem: Option<String>,
}

impl Oidc {
    /// Why the keys cannot be refreshed, if they cannot.
    pub(crate) fn problem(&self) -> Option<String> {
        self.keys.borrow().problem.clone()
    }

    pub(super) async fn verify(&self, core: &Core, text: &str) -> Result<Login, Failure> {
        let config = &core.config.security.oidc;
        let (Some(issuer), Some(audience)) = (&config.issuer, &config.audience) else {
            return Err(Failure::rejected("the broker accepts no JWTs: security.oidc is not set"));
        };
        let token = Jwt::parse(text)?;
        if config.require_at_jwt && !token.is_access_token() {
            return Err(Failure::rejected(
                "the JWT's type is not at+jwt, so it is no access token",
            ));
        }
        let current = || self.keys.borrow().set.clone();
        if !current().is_some_and(|keys| token.has_key_in(&keys)) {
            self.refresh_for_unknown_key().await;
        }
        let keys =
            current().ok_or_else(|| core.unavailable("waiting for the OIDC provider's keys"))?;
        login(config, &token.verify(&keys, issuer, audience, core.now())?)
    }

    /// Refreshes the keys, unless a token has caused that within the last minute.
    async fn refresh_for_unknown_key(&self) {
        let before = {
            let mut forced = self.forced.locked();
            forced.take_if(|(at, _)| at.elapsed() >= UNKNOWN_KEY_INTERVAL);
            let force = || {
                self.refresh_now.notify_one();
                (Instant::now(), self.keys.borrow().refreshes)
            };
            forced.get_or_insert_with(force).1
        };
        // After a timeout, the token is checked against the known keys.
        let mut keys = self.keys.subscribe();
        let _ = timeout(LOGIN_WAIT_MAX, keys.wait_for(|keys| keys.refreshes > before)).await;
    }

    /// Refreshes the keys for as long as the broker runs. Never completes.
    pub(crate) async fn keep_refreshing(&self, core: &Core) {
        let config = &core.config.security.oidc;
        while let Some(source) = Source::of(config) {
            let loaded = source.load(core).await;
            let has_keys = loaded.as_ref().is_ok_and(|keys| keys.check().is_ok());
            let interval =
                if source.is_remote() && has_keys { DOWNLOAD_INTERVAL } else { RETRY_INTERVAL };
            self.keys.send_modify(|keys| keys.update(source.location(), loaded));
            let _ = timeout(interval, self.refresh_now.notified()).await;
        }
        std::future::pending().await
    }
}

impl Keys {
    fn update(&mut self, source: &str, loaded: Result<KeySet, String>) {
        self.refreshes += 1;
        match loaded {
            Ok(set) => {
                let refusal = |err| format!("every JWT is refused because of {source}: {err}");
                let problem = set.check().err().map(refusal);
                match &problem {
                    _ if problem == self.problem && self.set.as_deref() == Some(&set) => {}
                    Some(_) => warn!(source, "the OIDC provider has no keys, refusing all JWTs"),
                    None => info!(source, "loaded the OIDC provider's keys"),
                }
                self.problem = problem;
                self.set = Some(Arc::new(set));
            }
            Err(err) => {
                let problem = format!("cannot load the OIDC keys from {source}: {err}");
                if self.problem.as_ref() != Some(&problem) {
                    warn!(
                        source,
                        err, "cannot load the OIDC provider's keys, keeping the known ones"
                    );
                }
                self.problem = Some(problem);
            }
        }
    }
}

fn login(config: &OidcConfig, claims: &Claims) -> Result<Login, Failure> {
    let claim = &config.user_claim;
    let user = claims.text(claim).filter(|user| !user.is_empty());
    let user = user.ok_or_else(|| Failure::rejected(format!("the JWT has no claim {claim}")))?;
    let login = Login::new(&format!("oidc:{user}"), Proof::Jwt);
    validate_principal(&login.principal)
        .map_err(|err| Failure::rejected(format!("the JWT's claim {claim} is unusable: {err}")))?;
    if let Some(claim) =
        config.groups_claim.as_ref().filter(|claim| claims.is_held_elsewhere(claim))
    {
        // Taking the user for a member of no group would skip the groups' denials.
        return Err(Failure::rejected(format!(
            "the JWT does not list the user's groups, because the provider holds the claim {claim} \
             elsewhere: limit it to the groups that are assigned to this application"
        )));
    }
    let groups = config.groups_claim.iter().flat_map(|claim| claims.texts(claim));
    let groups = groups.map(|group| format!("Group:oidc:{group}")).collect();
    Ok(Login { groups, expires: Some(claims.valid_until()), ..login })
}
