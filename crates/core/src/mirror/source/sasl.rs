//! Logs in to a source's broker with SASL PLAIN or SCRAM.

use std::time::Duration;

use tidelog_auth::scram;
use tidelog_kafka::messages::{
    SaslAuthenticateRequest, SaslAuthenticateResponse, SaslHandshakeRequest,
};
use tidelog_types::user::ScramMechanism;

use super::file::Sasl;
use super::{Connection, failed};
use crate::request::task_failed;
use crate::{Core, Error};

/// Returns how long the session lasts, if it is limited.
pub(super) async fn log_in(
    core: &Core,
    connection: &mut Connection,
    settings: &Sasl,
) -> Result<Option<Duration>, Error> {
    let scram = settings.mechanism.scram();
    let name = scram.map_or("PLAIN", ScramMechanism::name);
    let handshake = connection.call(&SaslHandshakeRequest { mechanism: name.to_owned() }).await?;
    if handshake.error_code != 0 {
        let offered = handshake.mechanisms.join(", ");
        return Err(failed(format!(
            "{} does not accept the SASL mechanism {name}: it offers [{offered}]",
            connection.address()
        )));
    }
    let last = match scram {
        Some(mechanism) => prove(core, connection, settings, mechanism).await?,
        None => {
            send(connection, settings, format!("\0{}\0{}", settings.username, settings.password.0))
                .await?
        }
    };
    Ok(u64::try_from(last.session_lifetime_ms).ok().filter(|ms| *ms > 0).map(Duration::from_millis))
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
