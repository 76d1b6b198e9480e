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
    for subject in schemas.subjects().await? {
        let Some(suffix @ ("-key" | "-value")) = subject.name.strip_prefix(source.name.as_str())
        else {
            continue;
        };
        let name = format!("{target}{suffix}");
        // The source's level may have been looser when it took its older versions.
        schemas
            .configure(Some(&name), &[Setting::Compatibility(Some(Compatibility::None))])
            .await?;
        for version in subject.versions {
            schemas
                .register(&name, &schemas.version(&subject.name, Some(version)).await?.schema)
                .await?;
        }
        schemas
            .configure(Some(&name), &[Setting::Compatibility(Some(subject.compatibility))])
            .await?;
    }
    Ok(())
}
