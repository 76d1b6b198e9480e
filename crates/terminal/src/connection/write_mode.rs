//! Makes a topic read-only or writable.

use std::time::Duration;

use crate::{Failure, Waiting};
use tidelog_client::Client;
use tidelog_types::TopicName;

/// Longer than the usual timeout of a transaction.
const TIMEOUT: Duration = Duration::from_secs(120);

/// Sets the mode, and waits until it is in force in every partition.
pub async fn set(client: &Client, topic: &TopicName, read_only: bool) -> Result<(), Failure> {
    let mut waiting = Waiting::new(TIMEOUT);
    while let Some(reason) = client.set_read_only(topic, read_only).await? {
        waiting.pause(reason).await?;
    }
    Ok(())
}
