//! Parses principals and user names, so that `alice` and `User:alice` mean the same everywhere.

use tidelog_auth::token::ApiToken;
use tidelog_types::acl::validate_principal;
use tidelog_types::user::validate_user_name;

/// Parses `User:NAME` or `Group:NAME`. Any other text is the name of a user.
pub fn principal(text: &str) -> Result<String, String> {
    let (kind, name) = match text.split_once(':') {
        Some((kind, name)) if kind.eq_ignore_ascii_case("user") => ("User", name),
        Some((kind, name)) if kind.eq_ignore_ascii_case("group") => ("Group", name),
        _ => ("User", text),
    };
    if ApiToken::parse(name).is_some() {
        return Err("expected a name, but this is a token".to_owned());
    }
    if name.trim() != name {
        return Err("a name cannot start or end with a space".to_owned());
    }
    let principal = format!("{kind}:{name}");
    validate_principal(&principal).map_err(|err| err.to_string())?;
    Ok(principal)
}

/// Parses the name of a user, with or without `User:`.
pub fn user_name(text: &str) -> Result<String, String> {
    let name = principal(text)?.strip_prefix("User:").map(str::to_owned);
    name.ok_or_else(|| "expected a user, not a group".to_owned())
}

/// The name in a principal, if it could be that of a user that the cluster stores.
pub fn stored_user(principal: &str) -> Option<&str> {
    principal.strip_prefix("User:").filter(|name| validate_user_name(name).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_name_is_a_user() {
        for (text, expected) in [
            ("alice", "User:alice"),
            ("user:alice", "User:alice"),
            ("*", "User:*"),
            ("CN=billing", "User:CN=billing"),
            ("oidc:bob", "User:oidc:bob"),
            ("Group:oidc:ops", "Group:oidc:ops"),
        ] {
            assert_eq!(principal(text).unwrap(), expected);
        }
        for text in ["", "User:", "User: a", "a\nb", ApiToken::generate(|| 1).expose_secret()] {
            assert!(principal(text).is_err(), "{text}");
        }
        assert_eq!(user_name("User:alice").unwrap(), "alice");
        assert!(user_name("Group:ops").is_err());
    }
}
