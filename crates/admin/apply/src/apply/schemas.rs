//! The table `schema`: a subject with its versions.
//!
//! A cluster numbers versions itself, so its numbers differ from a file's once a version was deleted.
//! A reference to a declared version therefore follows that version to its number in the cluster.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::rc::Rc;

use tidelog_client::schemas::{Compatibility, Schema, Schemas, Setting};
use tidelog_client::{Client, Error};
use tidelog_terminal::Failure;
use tidelog_terminal::schemas::{EXTENSIONS, format_of, read};
use tidelog_types::{ErrorCode, Tree};

use super::plan::{Plan, Resource};
use crate::apply::declarations::{Declarations, ReferenceSpec, SubjectSpec, VersionSpec};
use crate::apply::location::Location;

/// A declared version, with its text.
struct Version {
    resource: Resource,
    number: u32,
    file: String,
    schema: Schema,
}

/// The cluster's number for each declared version, by subject and declared number.
type Numbers = Rc<RefCell<BTreeMap<(String, u32), u32>>>;

/// The number of a declared version that the cluster lacks. No reference to it can be registered.
const MISSING: u32 = u32::MAX;

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
) -> Result<(), Failure> {
    if declared.subjects.is_empty() {
        return Ok(());
    }
    let versions = in_dependency_order(
        declared
            .subjects
            .iter()
            .map(|(location, spec)| load(location, spec))
            .collect::<Result<_, _>>()?,
    )?;
    let existing = BTreeSet::from_items(
        client.schemas().subjects().await?.into_iter().map(|subject| subject.name),
    );
    let relevelled = plan_levels(plan, client, declared, &existing).await?;
    let numbers = Numbers::default();
    let mut started = BTreeSet::new();
    for version in versions {
        let Version { resource, file, .. } = &version;
        let schema = version.resolved(&numbers);
        let is_ready = schema.references.iter().all(|(.., number)| *number != MISSING);
        let found =
            if is_ready { client.schemas().find(&resource.name, &schema).await } else { Ok(None) };
        let found = match found
            .map_err(|error| Failure::from(error).at(|message| format!("{file}: {message}")))
        {
            // The check is final only if no earlier step changes the subject.
            Err(failure) if failure.is(ErrorCode::IncompatibleSchema) => {
                if !relevelled.contains(&resource.name) && !started.contains(&resource.name) {
                    plan.conflict(resource, failure);
                }
                None
            }
            found => found.map_err(|failure| resource.locate(failure))?,
        };
        numbers.borrow_mut().insert(version.key(), found.unwrap_or(MISSING));
        if found.is_none() {
            started.insert(resource.name.clone());
            let is_history = !existing.contains(&resource.name);
            plan.add(
                &resource.clone(),
                resource.added(file),
                version.register(client.schemas(), Rc::clone(&numbers), is_history),
            );
        }
    }
    Ok(())
}

/// Returns the subjects whose level changes.
async fn plan_levels<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    existing: &BTreeSet<String>,
) -> Result<BTreeSet<String>, Failure> {
    let mut changed = BTreeSet::new();
    let mut new_default: Option<Compatibility> = declared
        .defaults
        .first()
        .and_then(|(_, spec)| spec.schema_compatibility.as_ref()?.parse().ok());
    if new_default.is_some() && new_default == Some(client.schemas().configure(None, &[]).await?.0)
    {
        new_default = None;
    }
    for (location, SubjectSpec { subject, compatibility, .. }) in &declared.subjects {
        let Some(level) = compatibility else { continue };
        let resource = Resource::new("schema", subject, location);
        let level: Compatibility = level.parse().map_err(|error| resource.invalid(error))?;
        let (current, _) = client
            .schemas()
            .configure(Some(subject), &[])
            .await
            .map_err(|error| resource.locate(error))?;
        // The current level may be inherited, and then changes with the default.
        let is_settled =
            existing.contains(subject) && new_default.is_none_or(|default| default == level);
        let difference =
            resource.compare("compatibility", is_settled.then_some(current), Some(level));
        changed.extend(difference.as_ref().map(|_| subject.clone()));
        let subject = subject.clone();
        plan.add(&resource, difference, async move {
            set_level(&client.schemas(), &subject, level).await
        });
    }
    Ok(changed)
}

/// Gives a subject its own level, unless it has that level already.
async fn set_level(
    schemas: &Schemas,
    subject: &str,
    level: Compatibility,
) -> Result<Compatibility, Error> {
    let (before, _) = schemas.configure(Some(subject), &[]).await?;
    if before != level {
        schemas.configure(Some(subject), &[Setting::Compatibility(Some(level))]).await?;
    }
    Ok(before)
}

impl Version {
    fn key(&self) -> (String, u32) {
        (self.resource.name.clone(), self.number)
    }

    /// The schema, with the cluster's numbers in its references.
    fn resolved(&self, numbers: &Numbers) -> Schema {
        let mut schema = self.schema.clone();
        for (_, subject, number) in &mut schema.references {
            *number = numbers.borrow().get(&(subject.clone(), *number)).copied().unwrap_or(*number);
        }
        schema
    }

    /// The history of a new subject may predate its level, so it need not meet that level.
    async fn register(
        self,
        schemas: Schemas,
        numbers: Numbers,
        is_history: bool,
    ) -> Result<(), Error> {
        let subject = &self.resource.name;
        let schema = self.resolved(&numbers);
        let mut result = schemas.register(subject, &schema).await;
        if is_history
            && result
                .as_ref()
                .is_err_and(|error| error.code() == Some(ErrorCode::IncompatibleSchema))
        {
            let level = set_level(&schemas, subject, Compatibility::None).await?;
            result = schemas.register(subject, &schema).await;
            set_level(&schemas, subject, level).await?;
        }
        numbers.borrow_mut().insert(self.key(), result?.1);
        Ok(())
    }
}

fn load(location: &Location, spec: &SubjectSpec) -> Result<VecDeque<Version>, Failure> {
    let resource = Resource::new("schema", &spec.subject, location);
    let mut versions = VecDeque::<Version>::new();
    for VersionSpec { version, file, references } in &spec.versions {
        let unknown =
            || resource.invalid(format!("{} must end with .avsc, .json or .proto", file.display()));
        let format = format_of(file).ok_or_else(unknown)?;
        let mut schema = Schema::new(
            format,
            read(&location.resolve(file)).map_err(|failure| resource.locate(failure))?,
        );
        for ReferenceSpec { name, subject, version } in references {
            schema = schema.reference(name, subject, *version);
        }
        let previous = versions.back().map_or(0, |version| version.number);
        let number = version.unwrap_or(previous.saturating_add(1));
        if number <= previous {
            return Err(resource.invalid("the version numbers must ascend from 1"));
        }
        versions.push_back(Version {
            resource: resource.clone(),
            number,
            file: file.display().to_string(),
            schema,
        });
    }
    if versions.is_empty() { Err(resource.invalid("versions is empty")) } else { Ok(versions) }
}

/// Puts each version after its predecessor, and after the versions that it refers to.
fn in_dependency_order(mut subjects: Vec<VecDeque<Version>>) -> Result<Vec<Version>, Failure> {
    let mut waiting = BTreeSet::from_items(subjects.iter().flatten().map(Version::key));
    let mut ordered = Vec::new();
    while !subjects.is_empty() {
        let before = ordered.len();
        for versions in &mut subjects {
            let next = &versions[0];
            if !next
                .schema
                .references
                .iter()
                .any(|(_, subject, number)| waiting.contains(&(subject.clone(), *number)))
            {
                waiting.remove(&next.key());
                ordered.extend(versions.pop_front());
            }
        }
        if ordered.len() == before {
            return Err(subjects[0][0].resource.invalid("its references form a cycle"));
        }
        subjects.retain(|versions| !versions.is_empty());
    }
    Ok(ordered)
}

/// Adds the text of each version to `files`.
pub(super) async fn export(
    client: &Client,
    files: &mut BTreeMap<PathBuf, String>,
) -> Result<Vec<SubjectSpec>, Failure> {
    let schemas = client.schemas();
    let mut specs = Vec::new();
    for subject in schemas.subjects().await? {
        let mut versions = Vec::new();
        for number in subject.versions {
            let Schema { format, text, references, .. } =
                schemas.version(&subject.name, Some(number)).await?.schema;
            let extension = EXTENSIONS
                .iter()
                .find(|(known, _)| *known == format)
                .map_or("txt", |(_, extension)| extension);
            let file =
                PathBuf::from(format!("schemas/{}.{number}.{extension}", file_stem(&subject.name)));
            if files.insert(file.clone(), format!("{}\n", text.trim_end())).is_some() {
                return Err(Failure::new(format!(
                    "two subjects would be written to {}",
                    file.display()
                )));
            }
            let references = references
                .into_iter()
                .map(|(name, subject, version)| ReferenceSpec { name, subject, version })
                .collect();
            versions.push(VersionSpec { version: Some(number), file, references });
        }
        specs.push(SubjectSpec {
            subject: subject.name,
            compatibility: Some(subject.compatibility.to_string()),
            versions,
        });
    }
    Ok(specs)
}

/// A subject can be any text. The stem is safe in a path, also where file names ignore case.
fn file_stem(subject: &str) -> String {
    let plain = subject
        .to_lowercase()
        .replace(|letter: char| !letter.is_ascii_alphanumeric() && !"-_.".contains(letter), "_");
    let plain = format!("{:.100}", plain.trim_start_matches('.'));
    if plain == subject {
        plain
    } else {
        format!("{plain}~{:08x}", crc32c::crc32c(subject.as_bytes()))
    }
}
