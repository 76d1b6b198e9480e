//! Logs in to a source's broker with SASL PLAIN, SCRAM or OAUTHBEARER.

use std::time::Duration;

use tidelog_auth::scram;
use tidelog_core::request::task_failed;
use tidelog_core::{Core, Error};
use tidelog_kafka_wire::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use tidelog_types::user::ScramMechanism;

use crate::source::file::Sasl;
use crate::source::oauth::Token;
use crate::source::{Connection, failed};

/// Returns how long the session lasts, if it is limited.
pub(super) async fn log_in(
    core: &Core,
    connection: &mut Connection,
    settings: &Sasl,
    token: Option<&Token>,
) -> Result<Option<Duration>, Error> {
    let scram = settings.mechanism.scram();
    let name =
        scram.map_or(if token.is_some() { "OAUTHBEARER" } else { "PLAIN" }, ScramMechanism::name);
    let handshake = connection.call(&SaslHandshakeRequest { mechanism: name.to_owned() }).await?;
    if handshake.error_code != 0 {
        let offered = handshake.mechanisms.join(", ");
        return Err(failed(format!(
            "{} does not accept the SASL mechanism {name}: it offers [{offered}]",
            connection.address()
        )));
    }
    let last = match (scram, token) {
        (_, Some(token)) => present(connection, settings, token).await?,
        (Some(mechanism), _) => prove(core, connection, settings, mechanism).await?,
        (None, None) => {
            send(connection, settings, format!("\0{}\0{}", settings.username, settings.password.0))
                .await?
        }
    };
    Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
}

/// Sends a token (RFC 7628). The server explains a refusal in a challenge, instead of an error code.
async fn present(
    connection: &mut Connection,
    settings: &Sasl,
    token: &Token,
) -> Result<SaslAuthenticateResponse, Error> {
    let extensions = String::from_iter(
        settings.extensions.iter().map(|(name, value)| format!("{name}={value}\x01")),
    );
    let message = format!("n,,\x01auth=Bearer {}\x01{extensions}\x01", token.text.0);
    let response = connection.call(&SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
    if response.error_code == 0 && response.auth_bytes.is_empty() {
        return Ok(response);
    }
    let challenge = String::from_utf8_lossy(&response.auth_bytes);
    Err(failed(format!(
        "{} refused the token: {challenge}{}",
        connection.address(),
        response.error_message.as_deref().unwrap_or_default()
    )))
}

async fn prove(
    core: &Core,
    connection: &mut Connection,
    settings: &Sasl,
    mechanism: ScramMechanism,
) -> Result<SaslAuthenticateResponse, Error> {
    let client =
        scram::Client::new(mechanism, &settings.username, core.env.random_uuid().to_string());
    let challenge = send(connection, settings, client.message()).await?.auth_bytes;
    let password = settings.password.clone();
    let proof = core.env.blocking(move || client.prove(&password.0, &challenge));
    let proof = proof.await.map_err(task_failed)?.map_err(failed)?;
    let last = send(connection, settings, proof.message().to_owned()).await?;
    proof.verify(&last.auth_bytes).map_err(failed)?;
    Ok(last)
}

async fn send(
    connection: &mut Connection,
    settings: &Sasl,
    message: String,
) -> Result<SaslAuthenticateResponse, Error> {
    let response = connection.call(&SaslAuthenticateRequest { auth_bytes: message.into() }).await?;
    if response.error_code == 0 {
        return Ok(response);
    }
    let reason = response.error_message.unwrap_or_default();
    Err(failed(format!(
        "{} refused the login of user {}: {reason}",
        connection.address(),
        settings.username
    )))
}
