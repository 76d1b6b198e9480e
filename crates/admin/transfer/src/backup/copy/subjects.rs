//! Gives the copy of a topic the subjects `TOPIC-key` and `TOPIC-value` of its source. Serializers and
//! schema validation look for them under the new name. Equivalent schemas keep their ids.
//!
//! As in an import, a soft-deleted version that records still use is soft-deleted in the copy too.

use tidelog_client::Client;
use tidelog_client::admin::TopicDescription;
use tidelog_client::schemas::Setting;
use tidelog_terminal::Failure;
use tidelog_types::TopicName;
use tidelog_types::schema::Compatibility;

use crate::backup::schemas::SchemaIds;

/// `used` has the schema ids of the records.
pub(super) async fn copy(
    client: &Client,
    source: &TopicDescription,
    target: &TopicName,
    used: &SchemaIds,
    warnings: &mut Vec<String>,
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
        let mut deleted = used.in_subject(client, &from).await?;
        if subject.is_some() || !deleted.is_empty() {
            // The source's level may have been looser when it took its older versions.
            schemas
                .configure(
                    Some(&to),
                    &[Setting::Mode(None), Setting::Compatibility(Some(Compatibility::None))],
                )
                .await?;
            let mut live = Vec::new();
            for version in subject.map_or(&[][..], |subject| &subject.versions[..]) {
                let found = schemas.version(&from, Some(*version)).await?;
                deleted.retain(|other| other.id != found.id);
                live.push(schemas.register(&to, &found.schema).await?.1);
            }
            for found in deleted {
                match schemas.register(&to, &found.schema).await {
                    Ok((_, version)) if live.contains(&version) => {}
                    // Its references may be deleted too, and a retry would fail again.
                    Err(error) if error.code().is_some() && !found.schema.references.is_empty() => {
                        let id = found.id;
                        warnings.push(format!("cannot copy deleted schema {id} to {to}: {error}"));
                    }
                    registered => drop(schemas.delete(&to, Some(registered?.1)).await?),
                }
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
