//! `docs/config.md`, generated from the table of keys.

use std::fmt::Write;

use tidelog_text::Endpoint;

use super::keys::{KEYS, Key, NETWORK_KEYS, variable_of};
use super::{Config, NetworkListener};

const HEAD: &str = "# Broker configuration

A broker reads one TOML file, passed with `tidelog server -c FILE`. Write a key `section.name` as `name` under
`[section]`. Every key also has an environment variable, which overrides the file. Unknown keys are rejected.
`tidelog server -c FILE --check` validates a file without starting a broker, and `--print-config` prints the
effective configuration. This page is generated from the code.

- Durations use `ms`, `s`, `m`, `h`, `d` or `w`: `250ms`, `1m30s`, `1.5h`. Sizes use `kB`, `MB`, `GB`, `TB` (powers of
  1000) or `KiB`, `MiB`, `GiB`, `TiB` (powers of 1024): `1GB`, `1.5GiB`. Flags and topic configs use the same units.
- A path may start with `~/`. The file is UTF-8, or UTF-16 with a byte order mark, and at most 16 MiB.
- An unknown `TIDELOG_*` variable gets a warning. One in a known section, such as `TIDELOG_RAFT_*`, is an error.
- The variables of `tls` start with `TIDELOG_LISTENER_TLS_`, because the command line reads `TIDELOG_TLS_*`.

| key | type | default | allowed | description | variable |
|---|---|---|---|---|---|
";

/// Generates `docs/config.md`, the reference of all keys.
#[must_use]
pub fn reference() -> String {
    let mut page = HEAD.to_owned();
    write_rows(&mut page, "", KEYS, &Config::default());
    let listener = NetworkListener::new(Endpoint::Client.into());
    write_rows(&mut page, "network.NAME.PROTOCOL.", NETWORK_KEYS, &listener);
    page
}

fn write_rows<T>(page: &mut String, prefix: &str, keys: &[Key<T>], defaults: &T) {
    for key in keys {
        let shown = (key.show)(defaults);
        let name = format!("{prefix}{}", key.name);
        let default = match (key.required, shown.is_empty()) {
            (true, _) => "required".to_owned(),
            (false, true) => "unset".to_owned(),
            (false, false) => format!("`{shown}`"),
        };
        let allowed = key.bounds.map(|(least, most)| format!("`{least}` to `{most}`"));
        writeln!(
            page,
            "| `{}` | {} | {default} | {} | {} | `{}` |",
            name,
            key.kind,
            allowed.unwrap_or_default(),
            key.text,
            variable_of(&name)
        )
        .expect("writing to a string cannot fail");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_within_their_own_bounds() {
        for key in KEYS {
            let shown = (key.show)(&Config::default());
            let given = key.required || shown.is_empty();
            assert!(given || (key.put)(&mut Config::default(), &shown), "{} = {shown}", key.name);
        }
    }
}
