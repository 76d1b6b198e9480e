//! The tables `user`, `acl` and `quota`.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use tidelog_client::Client;
use tidelog_client::security::QuotaChange;
use tidelog_terminal::principal::{principal, stored_user};
use tidelog_terminal::{Failure, secret};
use tidelog_text::parse_size;
use tidelog_types::Tree;
use tidelog_types::acl::{
    Acl, AclFilter, CLUSTER_NAME, PatternType, Permission, ResourceType, UnknownTerm, WILDCARD,
};
use tidelog_types::user::{QuotaKey, validate_user_name};

use super::args::{Prune, Pruning};
use super::plan::{Plan, Resource, Stage};
use crate::apply::declarations::{AclSpec, Declarations, QuotaSpec, UserSpec};

/// The most ACLs that one request creates or deletes. This is the brokers' limit for deletions.
const CALL_ACLS_MAX: usize = 1_000;
/// The owner of the quotas for users that have none of their own.
const DEFAULT_OWNER: &str = "(default)";

pub(super) async fn plan<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    pruning: &Pruning,
) -> Result<(), Failure> {
    let before = plan.differences().count();
    // A caller whose files have none of these needs no permission on the cluster.
    if !declared.users.is_empty() {
        plan_users(plan, client, declared).await?;
    }
    if !declared.quotas.is_empty() || pruning.includes(Prune::Quotas) {
        plan_quotas(plan, client, declared, pruning).await?;
    }
    // ACLs come last, because they can take away the caller's own permissions.
    if !declared.acls.is_empty() || pruning.includes(Prune::Acls) {
        plan_acls(plan, client, declared, pruning).await?;
    }
    if plan.differences().count() > before
        && client.security().who_am_i().await?.authorization == "off"
    {
        let problem = "users, ACLs and quotas cannot change with security.authorization = off";
        plan.conflicts
            .push(Failure::new(problem).next_step("nothing was changed: leave out those files"));
    }
    Ok(())
}

async fn plan_users<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
) -> Result<(), Failure> {
    let existing =
        BTreeSet::from_items(client.security().users().await?.into_iter().map(|user| user.name));
    for (location, spec) in declared.users.iter().filter(|(_, spec)| !existing.contains(&spec.name))
    {
        let resource = Resource::new("user", &spec.name, location);
        validate_user_name(&spec.name).map_err(|error| resource.invalid(error))?;
        let password = spec
            .password_file
            .as_ref()
            .map(|path| secret::read_password(&location.resolve(path), "password_file"));
        // `diff` works without the secrets.
        let password = password
            .and_then(|read| read.map_err(|failure| plan.conflict(&resource, failure)).ok());
        plan.changes.create_user(&spec.name);
        let name = spec.name.clone();
        plan.add_at(Stage::Access, &resource, resource.added("user"), async move {
            client.security().create_user(&name, password.as_deref()).await
        });
    }
    Ok(())
}

async fn plan_quotas<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    pruning: &Pruning,
) -> Result<(), Failure> {
    let quotas = client.security().quotas().await?;
    let mut undeclared = BTreeMap::from_items(
        quotas.into_iter().map(|quota| ((quota.user, quota.key), quota.value)),
    );
    let send = |change: QuotaChange| async move { client.security().set_quotas([change]).await };
    for (location, spec) in &declared.quotas {
        let resource = Resource::new("quota", spec.owner(), location);
        for (name, value) in &spec.limits {
            let (key, limit) = limit(name, value).map_err(|problem| resource.invalid(problem))?;
            let current = undeclared.remove(&(spec.user.clone(), key));
            plan.add_at(
                Stage::Access,
                &resource,
                resource.compare(name, current, Some(limit)),
                send(QuotaChange::set(spec.user.as_deref(), key, limit)),
            );
        }
    }
    for ((user, key), limit) in undeclared {
        let name = user.as_deref().unwrap_or_default();
        if !pruning.removes(Prune::Quotas, name, &format!("User:{name}")) {
            continue;
        }
        let resource = Resource::undeclared("quota", user.as_deref().unwrap_or(DEFAULT_OWNER));
        plan.removals.push(format!("the quota {} of {}", key.name(), resource.name));
        plan.add_at(
            Stage::Pruning,
            &resource,
            resource.compare(key.name(), Some(limit), None::<u64>),
            send(QuotaChange::unset(user.as_deref(), key)),
        );
    }
    Ok(())
}

fn limit(name: &str, value: &toml::Value) -> Result<(QuotaKey, u64), String> {
    let known = Vec::from_iter(QuotaKey::ALL.iter().map(|key| key.name())).join(", ");
    let key = QuotaKey::from_name(name)
        .ok_or_else(|| format!("unknown field `{name}`, expected one of user, {known}"))?;
    let limit = match value {
        toml::Value::String(text) if name.contains("byte") => {
            text.parse().or_else(|_| parse_size(text)).ok()
        }
        toml::Value::String(text) => text.parse().ok(),
        _ => value.as_integer().and_then(|number| number.try_into().ok()),
    };
    Ok((
        key,
        limit.filter(|limit| *limit > 0).ok_or_else(|| {
            format!("{name} must be a positive integer, or for bytes a size such as 10MiB")
        })?,
    ))
}

async fn plan_acls<'a>(
    plan: &mut Plan<'a>,
    client: &'a Client,
    declared: &Declarations,
    pruning: &Pruning,
) -> Result<(), Failure> {
    let existing = BTreeSet::from_items(client.security().acls(AclFilter::default()).await?);
    let mut wanted = BTreeSet::new();
    for (location, spec) in &declared.acls {
        wanted.extend(
            spec.acls().map_err(|problem| {
                Resource::new("acl", &spec.principal, location).invalid(problem)
            })?,
        );
    }
    let mut missing = Vec::from_iter(wanted.difference(&existing).cloned());
    let is_pruned = |acl: &&Acl| {
        let name = if acl.resource_type == ResourceType::Cluster { "" } else { &acl.name };
        pruning.removes(Prune::Acls, name, &acl.principal)
    };
    let mut extra = Vec::from_iter(existing.difference(&wanted).filter(is_pruned).cloned());
    // No step may leave an allowance in place without the denial that limits it.
    missing.sort_by_key(|acl| acl.permission != Permission::Deny);
    extra.sort_by_key(|acl| acl.permission == Permission::Deny);
    plan.changes.create_acls(&missing).delete_acls(&extra);
    plan.warnings.extend(unknown_users(client, declared, &wanted).await?);
    plan.removals.extend(extra.iter().map(|acl| format!("the ACL {acl}")));
    let of = |acl: &Acl| Resource::undeclared("acl", &acl.principal);
    let all = Resource::undeclared("acl", "changes");
    plan.add_at(
        Stage::Access,
        &all,
        Vec::from_iter(missing.iter().filter_map(|acl| of(acl).added(acl))),
        async move {
            for acls in missing.chunks(CALL_ACLS_MAX) {
                client.security().create_acls(acls.to_vec()).await?;
            }
            Ok(())
        },
    );
    plan.add_at(
        Stage::Pruning,
        &all,
        Vec::from_iter(extra.iter().filter_map(|acl| of(acl).removed(acl))),
        async move {
            for acls in extra.chunks(CALL_ACLS_MAX) {
                client.security().delete_acls(acls.to_vec()).await?;
            }
            Ok(())
        },
    );
    Ok(())
}

/// A warning for each user that an ACL names, and that neither the cluster nor the files have.
async fn unknown_users(
    client: &Client,
    declared: &Declarations,
    acls: &BTreeSet<Acl>,
) -> Result<Vec<String>, Failure> {
    let mut names = BTreeSet::from_items(acls.iter().filter_map(|acl| stored_user(&acl.principal)));
    let existing = client.security().users().await?;
    for name in existing
        .iter()
        .map(|user| &user.name)
        .chain(declared.users.iter().map(|(_, user)| &user.name))
    {
        names.remove(name.as_str());
    }
    Ok(names
        .into_iter()
        .map(|name| {
            format!(
                "user {name} does not exist, but has an ACL; check the name, or declare the user"
            )
        })
        .collect())
}

impl AclSpec {
    fn acls(&self) -> Result<Vec<Acl>, String> {
        let resource: ResourceType = term("resource", &self.resource)?;
        let name = self
            .name
            .as_deref()
            .or((resource == ResourceType::Cluster).then_some(CLUSTER_NAME))
            .ok_or("missing field `name`")?;
        if self.operations.is_empty() {
            return Err("operations is empty".to_owned());
        }
        let principal = principal(&self.principal)?;
        let acl = |operation: &String| {
            let acl = Acl::allow(&principal, term("operations", operation)?, resource, name)
                .with_permission(term("permission", self.permission.as_deref().unwrap_or("allow"))?)
                .with_pattern_type(term("pattern", self.pattern.as_deref().unwrap_or("literal"))?)
                .with_host(self.host.as_deref().unwrap_or(WILDCARD));
            acl.validate().map_err(|error| error.to_string())?;
            if self.pattern.is_none() && looks_like_pattern(name) {
                return Err(format!(
                    "{name:?} is not a pattern: write the start of the names, and pattern = \"prefixed\""
                ));
            }
            Ok(acl)
        };
        self.operations.iter().map(acl).collect()
    }

    /// The table for ACLs that differ only in their operation.
    fn of(acls: &[Acl]) -> Self {
        let first = acls[0].clone();
        let has_pattern =
            first.pattern_type != PatternType::Literal || looks_like_pattern(&first.name);
        Self {
            principal: first.principal,
            permission: (first.permission != Permission::Allow)
                .then(|| first.permission.to_string()),
            operations: acls.iter().map(|acl| acl.operation.to_string()).collect(),
            resource: first.resource_type.to_string(),
            name: Some(first.name),
            pattern: has_pattern.then(|| first.pattern_type.to_string()),
            host: Some(first.host).filter(|host| host != WILDCARD),
        }
    }
}

fn looks_like_pattern(name: &str) -> bool {
    name.ends_with('*') && name != WILDCARD
}

fn term<T: FromStr<Err = UnknownTerm>>(field: &str, text: &str) -> Result<T, String> {
    text.parse().map_err(|error| format!("invalid {field} {text:?}: {error}"))
}

impl QuotaSpec {
    pub(super) fn owner(&self) -> &str {
        self.user.as_deref().unwrap_or(DEFAULT_OWNER)
    }
}

pub(super) async fn export(client: &Client) -> Result<(Vec<UserSpec>, Vec<AclSpec>), Failure> {
    let security = client.security();
    let users = security
        .users()
        .await?
        .into_iter()
        .map(|user| UserSpec { name: user.name, password_file: None });
    let acls = security.acls(AclFilter::default()).await?;
    let acls = acls.chunk_by(|first, second| {
        let mut first = first.clone();
        first.operation = second.operation;
        first == *second
    });
    Ok((users.collect(), acls.map(AclSpec::of).collect()))
}

pub(super) async fn export_quotas(client: &Client) -> Result<Vec<QuotaSpec>, Failure> {
    let mut quotas = BTreeMap::<_, toml::Table>::new();
    for quota in client.security().quotas().await? {
        let value =
            i64::try_from(quota.value).map_or_else(|_| quota.value.to_string().into(), Into::into);
        quotas.entry(quota.user).or_default().insert(quota.key.name().to_owned(), value);
    }
    Ok(quotas.into_iter().map(|(user, limits)| QuotaSpec { user, limits }).collect())
}
