//! Creates and deletes users and ACLs, and sets passwords.

use tidelog_listener::{Error, invalid};
use tidelog_proto::v1;
use tidelog_queues::QueueCalls;
use tidelog_types::ErrorCode;
use tidelog_types::acl::{
    Acl, AclOperation, CLUSTER_NAME, PatternType, Permission, ResourceType, WILDCARD,
};

use crate::call::{Call, Outcome, Reply};
use crate::command::Command;
use crate::form::{Field, Form};
use crate::format;
use crate::params::Params;

const USERS: &str = "/operations/users";
const ACLS: &str = "/operations/acls";

pub(crate) async fn user_form(_: &Call) -> Outcome {
    let password =
        password_fields().map(|field| field.optional("none: the user logs in with tokens"));
    Form::new("Create user", "Create", USERS)
        .ask([Field::text("name", "Name")].into_iter().chain(password).collect())
}

pub(crate) async fn create_user(call: &Call) -> Outcome {
    let name = call.params.text("name").trim();
    let password = Some(new_password(&call.params)?).filter(|password| !password.is_empty());
    let command = Command::new("user create", name).flag_if("no-password", password.is_none());
    let created =
        call.session.create_user(v1::CreateUserRequest { name: name.to_owned(), password }).await?;
    done(USERS, format!("Created user {name}."), &created.unconfirmed_broker_ids, &command)
}

pub(crate) async fn password_form(call: &Call) -> Outcome {
    Form::new(format!("Set the password of {}", call.params.text("name")), "Set password", USERS)
        .warning("Clients that use the old password stop working.")
        .ask(password_fields().into())
}

pub(crate) async fn set_password(call: &Call) -> Outcome {
    let name = call.params.text("name");
    let set = call
        .session
        .set_password(v1::SetPasswordRequest {
            name: name.to_owned(),
            password: Some(new_password(&call.params)?),
        })
        .await?;
    done(
        USERS,
        format!("Set the password of {name}."),
        &set.unconfirmed_broker_ids,
        &Command::new("user set-password", name),
    )
}

pub(crate) async fn delete_user_preview(call: &Call) -> Outcome {
    let name = call.params.text("name");
    let text = "This deletes the user with its password, tokens, ACLs and quotas. Its \
                clients stop working.";
    let request =
        v1::PreviewChangesRequest { deleted_users: vec![name.to_owned()], ..Default::default() };
    Form::new(format!("Delete {name}?"), "Delete user", USERS)
        .warning(text)
        .risks(risks(call, request).await)
        .confirm(&Command::new("user delete", name))
}

pub(crate) async fn delete_user(call: &Call) -> Outcome {
    let name = call.params.text("name");
    let deleted = call.session.delete_user(v1::DeleteUserRequest { name: name.to_owned() }).await?;
    done(
        USERS,
        format!("Deleted user {name}."),
        &deleted.unconfirmed_broker_ids,
        &Command::new("user delete", name),
    )
}

pub(crate) async fn acl_form(_: &Call) -> Outcome {
    let text = "A producer needs Write on its topic. A consumer needs Read on its topic and \
                on its group.";
    Form::new("Add ACL", "Add", ACLS).text(text).ask(vec![
        Field::text("principal", "Principal").value("User:"),
        Field::select("permission", "Permission", Permission::ALL).value(Permission::Allow),
        Field::select("operation", "Operation", AclOperation::ALL).value(AclOperation::Read),
        Field::select("resource", "Resource", ResourceType::ALL),
        Field::text("name", "Name, or * for all").optional("not needed for the cluster"),
        Field::select("pattern", "Pattern", PatternType::ALL),
        Field::text("host", "Host").optional("any IP address"),
    ])
}

pub(crate) async fn create_acl(call: &Call) -> Outcome {
    let acl = described_acl(&call.params)?;
    // As a denial, such a rule would protect nothing.
    if acl.name.ends_with('*') && (acl.name != WILDCARD || acl.pattern_type != PatternType::Literal)
    {
        return Err(invalid(
            "* matches all only on its own: for the start of a name, choose Prefixed and omit the *",
        ));
    }
    let created =
        call.session.create_acls(v1::CreateAclsRequest { acls: vec![acl.clone().into()] }).await?;
    let words = if acl.permission == Permission::Allow { "acl grant" } else { "acl deny" };
    done(
        &format!("{ACLS}?q={}", format::url(&acl.principal)),
        format!("Added: {acl}."),
        &created.unconfirmed_broker_ids,
        &acl_command(words, &acl),
    )
}

pub(crate) async fn delete_acl_preview(call: &Call) -> Outcome {
    let acl = described_acl(&call.params)?;
    let request =
        v1::PreviewChangesRequest { deleted_acls: vec![acl.clone().into()], ..Default::default() };
    Form::new("Delete the ACL?", "Delete ACL", ACLS)
        .warning(format!("This deletes the rule: {acl}."))
        .risks(risks(call, request).await)
        .confirm(&revoke_command(&acl))
}

pub(crate) async fn delete_acl(call: &Call) -> Outcome {
    let acl = described_acl(&call.params)?;
    let deleted = call
        .session
        .delete_acls(v1::DeleteAclsRequest {
            filters: vec![acl.clone().into()],
            validate_only: false,
        })
        .await?;
    if deleted.acls.is_empty() {
        return Err(Error::new(ErrorCode::ResourceNotFound, "the ACL does not exist"));
    }
    done(ACLS, format!("Deleted: {acl}."), &deleted.unconfirmed_broker_ids, &revoke_command(&acl))
}

/// A failed preview must not keep an operator from revoking access.
async fn risks(call: &Call, request: v1::PreviewChangesRequest) -> Vec<String> {
    call.risks(request)
        .await
        .unwrap_or_else(|_| vec!["The routes that this suspends cannot be listed.".to_owned()])
}

fn password_fields() -> [Field; 2] {
    [
        Field::new("password", "password", "Password"),
        Field::new("password", "repeated", "Repeat the password"),
    ]
}

fn new_password(params: &Params) -> Result<String, Error> {
    let password = params.text("password");
    (password == params.text("repeated"))
        .then(|| password.to_owned())
        .ok_or_else(|| invalid("the passwords differ"))
}

/// Every field is set, so as a filter the ACL selects only itself.
fn described_acl(params: &Params) -> Result<Acl, Error> {
    let resource = params.choice("resource")?;
    let or = |name, default| if params.is_set(name) { params.text(name) } else { default };
    let name = or("name", if resource == ResourceType::Cluster { CLUSTER_NAME } else { "" });
    let acl = Acl::allow(params.text("principal"), params.choice("operation")?, resource, name)
        .with_permission(params.choice("permission")?)
        .with_pattern_type(params.choice("pattern")?)
        .with_host(or("host", WILDCARD));
    acl.validate().map_err(|err| invalid(err.to_string()))?;
    Ok(acl)
}

fn acl_command(words: &str, acl: &Acl) -> Command {
    let command = Command::new(words, &acl.principal).option("operation", acl.operation.name());
    let command = match acl.resource_type {
        ResourceType::Topic => command.option("topic", &acl.name),
        ResourceType::Group => command.option("group", &acl.name),
        ResourceType::TransactionalId => command.option("transactional-id", &acl.name),
        _ => command.flag("cluster"),
    };
    command
        .flag_if("prefix", acl.pattern_type == PatternType::Prefixed)
        .option("host", acl.host.trim_matches('*'))
}

fn revoke_command(acl: &Acl) -> Command {
    acl_command("acl revoke", acl).flag_if("deny", acl.permission == Permission::Deny)
}

fn done(location: &str, mut message: String, unconfirmed: &[u32], command: &Command) -> Outcome {
    message.extend(
        unconfirmed.iter().map(|broker| format!(" Broker {broker} has not confirmed it yet.")),
    );
    Reply::done(location.to_owned(), message, command)
}
