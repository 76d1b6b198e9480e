//! The token or password that the client sends with every call.

mod authorization;
mod token;

use std::fmt;
use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::FutureExt;
use tidelog_types::sync::MutexExt;
use tokio::task::spawn_blocking;
use tonic::codegen::http::HeaderValue;
use tracing::debug;

pub(crate) use self::authorization::Authorization;
pub use self::token::Token;
use self::token::{Fetch, TokenCache};
use crate::{BoxError, Error};

/// The longest token. The limit stops the client from reading a large file that was given by
/// mistake.
const TOKEN_BYTES_MAX: usize = 64 << 10;

/// The credentials for [`ClientBuilder::credentials`](crate::ClientBuilder::credentials). Their
/// `Debug` output has no secret.
///
/// Whitespace and a byte order mark around a token are ignored. A password is used as it is.
///
/// ```no_run
/// # async fn connect() -> Result<(), tidelog_client::Error> {
/// use tidelog_client::{Client, Credentials, Tls};
///
/// let client = Client::builder(["broker-1.example:7071"])
///     .tls(Tls::new().ca("ca.pem"))
///     .credentials(Credentials::token_file("/run/secrets/tidelog-token"))
///     .connect()
///     .await?;
/// # Ok(()) }
/// ```
#[derive(Clone)]
#[must_use]
pub struct Credentials(Source);

#[derive(Clone)]
enum Source {
    Token(String),
    Password { user: String, password: String },
    File(PathBuf),
    Provider(Provider),
    Async(Fetch),
}

type Provider = Arc<dyn Fn() -> String + Send + Sync>;

impl Credentials {
    /// An API token or an OIDC access token.
    pub fn token(token: impl Into<String>) -> Self {
        Self(Source::Token(token.into()))
    }

    /// A user name and its password.
    pub fn password(user: impl Into<String>, password: impl Into<String>) -> Self {
        Self(Source::Password { user: user.into(), password: password.into() })
    }

    /// A file that holds a token. The client reads it whenever it starts a call or opens a stream,
    /// so a rotated token needs no restart. While the file is missing or empty, the client uses the
    /// last token that it read. A pipe is read only once.
    pub fn token_file(path: impl Into<PathBuf>) -> Self {
        Self(Source::File(path.into()))
    }

    /// A function that returns the current token. The client calls it whenever it starts a call or
    /// opens a stream, so it must not block. See also [`Credentials::token_source`].
    pub fn token_provider(current: impl Fn() -> String + Send + Sync + 'static) -> Self {
        Self(Source::Provider(Arc::new(current)))
    }

    /// An async function that fetches a token, for example from an identity provider.
    ///
    /// The client keeps the token until a broker rejects it, or until four fifths of its
    /// [lifetime](Token::expires_in) have passed. Then it fetches the next one in the background. If
    /// that fails or takes more than 10 s, the client keeps the old token and tries again.
    ///
    /// ```no_run
    /// # async fn log_in() -> std::io::Result<(String, std::time::Duration)> { unimplemented!() }
    /// use tidelog_client::{Credentials, Token};
    ///
    /// let credentials = Credentials::token_source(|| async {
    ///     let (text, lifetime) = log_in().await?;
    ///     Ok(Token::new(text).expires_in(lifetime))
    /// });
    /// ```
    pub fn token_source<F>(fetch: impl Fn() -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Token, BoxError>> + Send + 'static,
    {
        Self(Source::Async(Arc::new(move || fetch().boxed())))
    }

    /// Checks the credentials, and reads the token file if there is one.
    pub(crate) async fn load(self) -> Result<Secret, Error> {
        match self.0 {
            Source::Token(token) => bearer(&token).map(Secret::Fixed).map_err(unusable),
            Source::Password { user, password } => {
                basic(&user, &password).map(Secret::Fixed).map_err(unusable)
            }
            Source::File(path) => {
                let header = read_in_background(&path).await?;
                if !path.is_file() {
                    return Ok(Secret::Fixed(header));
                }
                Ok(Secret::File { path, last: Mutex::new(header) })
            }
            Source::Provider(current) => Ok(Secret::Provider(current)),
            Source::Async(fetch) => Ok(Secret::Source(Arc::new(TokenCache::new(fetch)))),
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Source::Token(_) => f.write_str("Credentials::token(***)"),
            Source::Password { user, .. } => write!(f, "Credentials::password({user:?}, ***)"),
            Source::File(path) => write!(f, "Credentials::token_file({path:?})"),
            Source::Provider(_) => f.write_str("Credentials::token_provider(..)"),
            Source::Async(_) => f.write_str("Credentials::token_source(..)"),
        }
    }
}

/// Credentials that have been checked.
pub(crate) enum Secret {
    Fixed(HeaderValue),
    File { path: PathBuf, last: Mutex<HeaderValue> },
    Provider(Provider),
    Source(Arc<TokenCache>),
}

impl Secret {
    /// Returns the `authorization` header for a call that starts now.
    async fn header(&self) -> Result<HeaderValue, Error> {
        match self {
            Self::Fixed(header) => Ok(header.clone()),
            Self::File { path, last } => {
                match read_in_background(path).await {
                    Ok(header) => *last.locked() = header,
                    // Another process may be replacing the file right now.
                    Err(err) => debug!(%err, "cannot reread the token file, keeping the old token"),
                }
                Ok(last.locked().clone())
            }
            Self::Provider(current) => {
                bearer(&current()).map_err(|reason| unusable(format!("token provider: {reason}")))
            }
            Self::Source(cache) => cache.header().await,
        }
    }
}

async fn read_in_background(path: &Path) -> Result<HeaderValue, Error> {
    let owned = path.to_owned();
    let header = spawn_blocking(move || read(&owned)).await;
    let header = header.unwrap_or_else(|err| Err(err.to_string()));
    header.map_err(|reason| unusable(format!("token file {}: {reason}", path.display())))
}

fn read(path: &Path) -> Result<HeaderValue, String> {
    let mut bytes = Vec::new();
    File::open(path)
        .and_then(|file| file.take(TOKEN_BYTES_MAX as u64 + 1).read_to_end(&mut bytes))
        .map_err(|err| format!("cannot read the file: {err}"))?;
    bearer(&String::from_utf8_lossy(&bytes))
}

fn bearer(text: &str) -> Result<HeaderValue, String> {
    let token = text.trim_start_matches('\u{feff}').trim();
    if text.len() > TOKEN_BYTES_MAX {
        Err(format!("the token is longer than {TOKEN_BYTES_MAX} bytes"))
    } else if token.is_empty() {
        Err("the token is empty".to_owned())
    } else if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        Err("the token must be one line of ASCII text without spaces".to_owned())
    } else {
        Ok(sensitive(&format!("Bearer {token}")))
    }
}

fn basic(user: &str, password: &str) -> Result<HeaderValue, String> {
    // The header separates the user from the password with a colon (RFC 7617).
    if user.is_empty() || user.contains(':') {
        return Err("the user name must not be empty or contain \":\"".to_owned());
    }
    if password.is_empty() {
        return Err("the password is empty".to_owned());
    }
    Ok(sensitive(&format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))))
}

/// A sensitive header stays out of `Debug` output and out of HTTP/2's compression table.
fn sensitive(text: &str) -> HeaderValue {
    let mut header = HeaderValue::from_str(text).expect("the text is printable ASCII");
    header.set_sensitive(true);
    header
}

fn unusable(reason: String) -> Error {
    Error::Credentials { reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn header(credentials: Credentials) -> Result<HeaderValue, Error> {
        credentials.load().await?.header().await
    }

    #[tokio::test]
    async fn headers_are_standard_and_sensitive() {
        for (credentials, expected) in [
            (Credentials::token("\u{feff}abc\r\n"), "Bearer abc"),
            (Credentials::token_provider(|| "abc".to_owned()), "Bearer abc"),
            // The example in RFC 7617, section 2.1.
            (Credentials::password("test", "123£"), "Basic dGVzdDoxMjPCow=="),
        ] {
            let header = header(credentials).await.unwrap();
            assert_eq!(header, expected);
            assert!(header.is_sensitive());
        }
    }

    #[tokio::test]
    async fn errors_name_the_cause_and_nothing_shows_the_secret() {
        for (credentials, expected) in [
            (Credentials::token(" \n"), "the token is empty"),
            (Credentials::token("s3cret\ns3cret"), "one line of ASCII"),
            (Credentials::token("s3cret".repeat(20_000)), "longer than 65536 bytes"),
            (Credentials::token_provider(|| "s3cret é".to_owned()), "token provider: "),
            (Credentials::token_file("missing"), "token file missing: cannot read the file"),
            (Credentials::password("a:b", "s3cret"), "the user name must not"),
            (Credentials::password("a", ""), "the password is empty"),
        ] {
            let debug = format!("{credentials:?}");
            let error = header(credentials).await.unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
            assert!(!error.contains("s3cret") && !debug.contains("s3cret"), "{error} {debug}");
        }
    }
}
