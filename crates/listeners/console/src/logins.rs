//! The browsers that have logged in to this broker.
//!
//! A cookie holds only a random id, so logging out really ends the login. The session behind it
//! checks on every call that its password or token still exists.

use std::collections::HashMap;
use std::sync::Mutex;
use std::time::Duration;

use axum::http::HeaderMap;
use axum::http::header::COOKIE;
use tidelog_auth::token::TokenHash;
use tidelog_listener::{Error, Limit, LimitLog, Session};
use tidelog_types::sync::MutexExt;
use tokio::time::Instant;

use crate::{Connection, random_id};

const LIFETIME: Duration = Duration::from_secs(8 * 60 * 60);

/// The most logins of one user. A further one ends that user's oldest.
const LOGINS_PER_USER_MAX: usize = 32;
const LOGINS_MAX: usize = 10_000;

/// The sessions by the hash of their id, so that the time of a lookup says nothing about an id.
#[derive(Default)]
pub(crate) struct Logins(Mutex<HashMap<[u8; 32], (Instant, Session)>>);

impl Logins {
    /// Returns the id of the new login.
    pub(crate) fn add(&self, session: Session, limits: &LimitLog) -> Result<String, Error> {
        let mut logins = self.0.locked();
        logins.retain(|_, (since, _)| since.elapsed() < LIFETIME);
        let own = logins
            .iter()
            .filter(|(_, (_, it))| it.caller().principal == session.caller().principal);
        let own: Vec<_> = own.map(|(key, (since, _))| (*since, *key)).collect();
        if let Some((_, oldest)) = own.iter().min().filter(|_| own.len() >= LOGINS_PER_USER_MAX) {
            logins.remove(oldest);
        }
        if logins.len() >= LOGINS_MAX {
            return Err(limits.refuse_with(
                Limit::Console,
                "too many users are logged in to this broker's console",
            ));
        }
        let id = random_id();
        logins.insert(TokenHash::of(&id).0, (Instant::now(), session));
        Ok(id)
    }

    pub(crate) fn find(&self, id: &str) -> Option<Session> {
        let (since, session) = self.0.locked().get(&TokenHash::of(id).0)?.clone();
        (since.elapsed() < LIFETIME).then_some(session)
    }

    pub(crate) fn remove(&self, id: &str) {
        self.0.locked().remove(&TokenHash::of(id).0);
    }
}

impl Connection {
    /// The login id in a request's cookies.
    pub(crate) fn login_id(&self, headers: &HeaderMap) -> Option<String> {
        let (name, lines) = (self.cookie_name(), headers.get_all(COOKIE).into_iter());
        // Another program on this host may have set a cookie that is not ASCII.
        let mut cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';'));
        let id = cookies
            .find_map(|it| it.trim_ascii().strip_prefix(name.as_bytes())?.strip_prefix(b"="));
        id.map(|id| String::from_utf8_lossy(id).into_owned())
    }

    /// The `Set-Cookie` value that stores a login id, or removes it. With `Lax`, a link to a record
    /// works from other sites too. `guard` refuses everything else that comes from them.
    pub(crate) fn cookie(&self, id: Option<&str>) -> String {
        let (seconds, secure) =
            (id.map_or(0, |_| LIFETIME.as_secs()), if self.is_tls { "; Secure" } else { "" });
        let (name, id) = (self.cookie_name(), id.unwrap_or_default());
        format!("{name}={id}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}")
    }

    /// Cookies ignore the port, so brokers on one host need different names.
    fn cookie_name(&self) -> String {
        let prefix = if self.is_tls { "__Host-" } else { "" };
        format!("{prefix}tidelog-{}", self.console.core.config().broker_id.unwrap_or_default())
    }
}
