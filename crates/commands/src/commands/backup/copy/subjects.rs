//! Gives the copy of a topic the subjects `TOPIC-key` and `TOPIC-value` of its source. Serializers and
//! schema validation look for them under the new name. Equivalent schemas keep their ids.

use tidelog_client::Client;
use tidelog_client::admin::TopicDescription;
use tidelog_client::schemas::Setting;
use tidelog_types::TopicName;
use tidelog_types::schema::Compatibility;

use crate::terminal::Failure;

pub(super) async fn copy(
    client: &Client,
    source: &TopicDescription,
    target: &TopicName,
) -> Result<(), Failure> {
    let schemas = client.schemas();
    let subjects = schemas.subjects().await?;
    for suffix in ["-key", "-value"] {
        let [from, to] = [&source.name, target].map(|topic| format!("{topic}{suffix}"));
        let subject = subjects.iter().find(|subject| subject.name == from);
        let (level, mode) = match schemas.configure(Some(&from), &[]).await.map_err(Failure::from) {
            Err(failure) if subject.is_none() && failure.is_denied() => continue,
            settings => settings?,
        };
        if let Some(subject) = subject {
            // The source's level may have been looser when it took its older versions.
            schemas
                .configure(
                    Some(&to),
                    &[Setting::Mode(None), Setting::Compatibility(Some(Compatibility::None))],
                )
                .await?;
            for version in &subject.versions {
                schemas
                    .register(&to, &schemas.version(&from, Some(*version)).await?.schema)
                    .await?;
            }
            schemas.configure(Some(&to), &[Setting::Compatibility(None)]).await?;
        }
        // An inherited value stays inherited, so that the copy follows later changes of the default.
        let (own_level, own_mode) = schemas.configure(Some(&to), &[]).await?;
        let changes = [
            (level != own_level).then_some(Setting::Compatibility(Some(level))),
            (mode != own_mode).then_some(Setting::Mode(Some(mode))),
        ];
        if changes.iter().any(Option::is_some) {
            schemas.configure(Some(&to), &Vec::from_iter(changes.into_iter().flatten())).await?;
        }
    }
    Ok(())
}
