//! `DescribeUserScramCredentials` and `AlterUserScramCredentials` (KIP-554).

use std::collections::BTreeMap;

use tidelog_auth::scram;
use tidelog_kafka_wire::code;
use tidelog_kafka_wire::messages::alter_user_scram_credentials::{
    AlterUserScramCredentialsResult, ScramCredentialUpsertion,
};
use tidelog_kafka_wire::messages::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsResult,
};
use tidelog_kafka_wire::messages::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
};
use tidelog_listener::PasswordChange;
use tidelog_proto::v1::{ListUsersRequest, ScramCredential};
use tidelog_types::CollectTree;
use tidelog_types::user::ScramMechanism;

use super::failure::{Failure, fields};
use super::flag_repeats;
use crate::Context;

/// One user's changes, by the number of their mechanism.
type Changes = BTreeMap<i8, PasswordChange>;

pub(crate) async fn describe_user_scram_credentials(
    cx: &Context,
    request: DescribeUserScramCredentialsRequest,
) -> DescribeUserScramCredentialsResponse {
    let users = match cx.session.list_users(ListUsersRequest {}).await {
        Ok(listed) => listed.users.into_iter().filter(|user| !user.credentials.is_empty()),
        Err(error) => {
            let (error_code, error_message) = fields::<()>(&Err(error.into()));
            return DescribeUserScramCredentialsResponse {
                error_code,
                error_message,
                ..Default::default()
            };
        }
    };
    let mut users: BTreeMap<_, _> = users.map(|user| (user.name, user.credentials)).collect_tree();
    let names = match request.users.filter(|requested| !requested.is_empty()) {
        Some(requested) => requested.into_iter().map(|user| user.name).collect(),
        None => users.keys().cloned().collect(),
    };
    let describe = |(user, is_repeated): (String, bool)| {
        let found = match users.remove(&user) {
            _ if is_repeated => {
                Err(Failure::new(code::DUPLICATE_RESOURCE, "the request names this user twice"))
            }
            Some(credentials) => Ok(credentials),
            None => Err(Failure::new(code::RESOURCE_NOT_FOUND, "the user has no password")),
        };
        let (error_code, error_message) = fields(&found);
        let credential_infos = found.iter().flatten().filter_map(credential_info).collect();
        DescribeUserScramCredentialsResult { user, error_code, error_message, credential_infos }
    };
    let results = flag_repeats(names, String::clone).into_iter().map(describe).collect();
    DescribeUserScramCredentialsResponse { results, ..Default::default() }
}

fn credential_info(credential: &ScramCredential) -> Option<CredentialInfo> {
    let mechanism = ScramMechanism::ALL.iter().find(|it| it.name() == credential.mechanism)?;
    Some(CredentialInfo {
        mechanism: mechanism.code() as i8,
        iterations: credential.iterations as i32,
    })
}

pub(crate) async fn alter_user_scram_credentials(
    cx: &Context,
    request: AlterUserScramCredentialsRequest,
) -> AlterUserScramCredentialsResponse {
    let parsed = parse(request);
    let valid = parsed.iter().filter_map(|(user, changes)| {
        Some((user.clone(), changes.as_ref().ok()?.values().cloned().collect()))
    });
    let changed = cx.session.change_passwords(valid.collect()).await;
    let mut outcomes = changed.map(Vec::into_iter).map_err(Failure::from);
    let result = |(user, parsed): (String, Result<Changes, Failure>)| {
        let outcome = outcomes.as_mut().map_err(|failure| failure.clone()).and_then(|outcomes| {
            parsed?;
            Ok(outcomes.next().expect("every valid user has an outcome")?)
        });
        let (error_code, error_message) = fields(&outcome);
        AlterUserScramCredentialsResult { user, error_code, error_message }
    };
    AlterUserScramCredentialsResponse {
        results: parsed.into_iter().map(result).collect(),
        ..Default::default()
    }
}

/// Collects the changes by user. One invalid change fails all changes to its user.
fn parse(request: AlterUserScramCredentialsRequest) -> BTreeMap<String, Result<Changes, Failure>> {
    let deletions = request.deletions.into_iter();
    let deletions = deletions
        .map(|it| (it.name, it.mechanism, mechanism(it.mechanism).map(PasswordChange::Delete)));
    let upsertions =
        request.upsertions.into_iter().map(|it| (it.name.clone(), it.mechanism, upsertion(&it)));
    let mut by_user = BTreeMap::new();
    for (user, number, change) in deletions.chain(upsertions) {
        let changes = by_user.remove(&user).unwrap_or(Ok(Changes::new()));
        let add = |mut changes: Changes| match changes.insert(number, change?) {
            None => Ok(changes),
            Some(_) => Err(Failure::new(
                code::DUPLICATE_RESOURCE,
                "the request changes this password twice",
            )),
        };
        by_user.insert(user, changes.and_then(add));
    }
    by_user
}

fn upsertion(requested: &ScramCredentialUpsertion) -> Result<PasswordChange, Failure> {
    let (mechanism, salted) = (mechanism(requested.mechanism)?, &requested.salted_password);
    if salted.len() != mechanism.key_bytes() {
        let message = format!("the salted password must have {} bytes", mechanism.key_bytes());
        return Err(Failure::new(code::UNACCEPTABLE_CREDENTIAL, message));
    }
    let iterations = requested.iterations.try_into().unwrap_or(0);
    Ok(PasswordChange::Set(scram::from_salted_password(
        mechanism,
        salted,
        requested.salt.to_vec(),
        iterations,
    )))
}

fn mechanism(number: i8) -> Result<ScramMechanism, Failure> {
    let unknown = || Failure::new(code::UNSUPPORTED_SASL_MECHANISM, "unknown SCRAM mechanism");
    ScramMechanism::from_code(number).ok_or_else(unknown)
}
