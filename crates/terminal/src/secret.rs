//! Reads tokens and passwords from files and the terminal. No error quotes a secret.

use std::io::{self, ErrorKind, IsTerminal};
use std::path::Path;

use tidelog_auth::token::{ApiToken, PREFIX, TokenHash};
use tidelog_text::{read_text, read_text_from};

use crate::{Exit, Failure};

/// The start of every JWT: `{"` in base64.
const JWT_START: &str = "eyJ";

/// Reads a file, or stdin if `path` is `-`. Also returns the name of the source, for errors.
pub(crate) fn read_file(path: &Path, flag: &str) -> Result<(String, String), Failure> {
    let (text, source) = match path.to_str() {
        Some("-") => (read_text_from(io::stdin().lock()), "stdin".to_owned()),
        _ => (read_text(path), path.display().to_string()),
    };
    // The argument may be the secret itself, so name the path only if the file exists.
    let failed = |err: io::Error| match path.exists() || source == "stdin" {
        true => Failure::because(format!("cannot read {source}"), &err),
        false => Failure::because(format!("cannot read the file of {flag}"), &err)
            .next_step("give the path of a file that holds the secret, not the secret itself"),
    };
    Ok((text.map_err(|err| failed(err).exit(Exit::Usage))?, source))
}

/// Reads a password from a file, or from stdin if `path` is `-`.
pub fn read_password(path: &Path, flag: &str) -> Result<String, Failure> {
    let (text, source) = read_file(path, flag)?;
    password(&text, &source)
}

/// Returns the only line of `text`. Rejects white space around it: keeping and removing it could
/// each yield another password than the user meant.
pub(crate) fn password(text: &str, source: &str) -> Result<String, Failure> {
    let line = only_line(text, source, "password")?;
    if line.trim() != line {
        return Err(Failure::usage(format!(
            "the password in {source} starts or ends with white space"
        ))
        .next_step("remove it"));
    }
    Ok(line.to_owned())
}

/// Returns the only line of `text`, which must be an API token or a JWT.
pub(crate) fn token(text: &str, source: &str) -> Result<String, Failure> {
    let token = only_line(text, source, "token")?.trim();
    let is_jwt = token.starts_with(JWT_START) && token.bytes().all(|byte| byte.is_ascii_graphic());
    let problem = match token {
        _ if is_jwt || ApiToken::parse(token).is_some() => return Ok(token.to_owned()),
        _ if token.starts_with(PREFIX) => "holds an incomplete or damaged API token",
        _ if token.parse::<TokenHash>().is_ok() => "holds the hash of a token, not the token",
        _ => "holds neither an API token nor a JWT",
    };
    Err(Failure::usage(format!("{source} {problem}"))
        .next_step("it must hold only the token, such as the output of `tidelog token create`"))
}

fn only_line<'a>(text: &'a str, source: &str, what: &str) -> Result<&'a str, Failure> {
    let mut lines = text.split(['\r', '\n']).filter(|line| !line.trim().is_empty());
    match (lines.next(), lines.next()) {
        (Some(line), None) if !line.trim().contains(char::is_control) => Ok(line),
        (Some(_), None) => {
            Err(Failure::usage(format!("the {what} in {source} has a control character")))
        }
        (None, _) => Err(Failure::usage(format!("{source} is empty: it must hold a {what}"))),
        _ => Err(Failure::usage(format!("{source} has several lines: it must hold only a {what}"))),
    }
}

/// Whether [`prompt`] can reach the user.
pub fn can_prompt() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Asks for a password on the terminal, without echoing it.
pub fn prompt(question: &str) -> Result<String, Failure> {
    let answer = rpassword::prompt_password(question).map_err(|err| match err.kind() {
        ErrorKind::Interrupted | ErrorKind::UnexpectedEof => {
            Failure::new("cancelled; nothing was changed")
        }
        _ => Failure::because("cannot read the password from the terminal", &err),
    })?;
    password(&answer, "the answer")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn api_token() -> String {
        ApiToken::generate(|| 0xab).expose_secret().to_owned()
    }

    #[test]
    fn files_are_read_as_editors_and_shells_save_them() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("password");
        let utf16 = "\u{feff}zoë's pass\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        let texts = ["zoë's pass", "zoë's pass\n", "\u{feff}zoë's pass\r\n\r\n"];
        for bytes in texts.map(Vec::from).into_iter().chain([utf16]) {
            std::fs::write(&path, bytes).unwrap();
            assert_eq!(read_password(&path, "--password-file").unwrap(), "zoë's pass");
        }
        assert_eq!(token(&format!("\n {} \r\n", api_token()), "f").unwrap(), api_token());
    }

    #[test]
    fn errors_name_the_cause_but_not_the_secret() {
        for (result, cause) in [
            (password("\n", "f"), "f is empty"),
            (password("hunter22 \r\n", "f"), "ends with white space"),
            (password("# mine\nhunter22", "f"), "several lines"),
            (read_password("hunter22".as_ref(), "--password-file"), "not the secret itself"),
            (token("hunter22", "f"), "neither an API token nor a JWT"),
            (token("tl_hunter22", "f"), "incomplete"),
            (token(&TokenHash::of("").to_string(), "f"), "the hash of a token"),
        ] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains(cause) && !error.contains("hunter22"), "{error}");
        }
    }
}
