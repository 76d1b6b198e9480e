//! The types of config values and their text forms.

use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use tidelog_text::{DURATION_UNITS, HostPort, SIZE_UNITS, expand_home, parse_duration, parse_size};
use tidelog_types::BrokerId;

/// A config value that can be parsed, formatted and checked against bounds.
pub(super) trait Value: Sized {
    /// The type's name in the reference and in errors.
    const TYPE: &'static str;

    /// A syntax hint for the error when a value is rejected.
    const HINT: Option<&'static str> = None;
    /// Whether an error must not quote a rejected value, because it may be a secret.
    const IS_SENSITIVE: bool = false;

    /// Parses a value. Returns `None` if the text is malformed.
    fn read(text: &str) -> Option<Self>;

    /// Formats the value so that [`Value::read`] can parse it.
    fn show(&self) -> String;

    /// The value as a file has it.
    fn to_toml(&self) -> toml::Value {
        self.show().into()
    }
}

pub(super) fn toml_list(items: &[impl ToString]) -> toml::Value {
    Vec::from_iter(items.iter().map(ToString::to_string)).into()
}

/// Whether `value` is within the inclusive bounds, which are given in text form.
pub(super) fn within<T: Value + PartialOrd>(value: &T, least: &str, most: &str) -> bool {
    T::read(least).as_ref() <= Some(value) && Some(value) <= T::read(most).as_ref()
}

/// A number of bytes, shown with a binary unit: `64MiB`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub u64);

const BYTE_UNITS: [(&str, u64); 4] =
    [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

impl ByteSize {
    /// `count` mebibytes.
    #[must_use]
    pub const fn mib(count: u64) -> Self {
        Self(count << 20)
    }

    /// The size as a `usize`, saturating on overflow.
    #[must_use]
    pub fn bytes(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fits = |(_, unit): &&(&str, u64)| self.0 >= *unit && self.0.is_multiple_of(*unit);
        let (name, unit) = BYTE_UNITS.iter().find(fits).unwrap_or(&("B", 1));
        write!(f, "{}{name}", self.0 / unit)
    }
}

impl Value for ByteSize {
    const TYPE: &'static str = "size";
    const HINT: Option<&'static str> = Some(SIZE_UNITS);

    fn read(text: &str) -> Option<Self> {
        parse_size(text).ok().map(Self)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

/// A duration, written with a unit: `500ms`, `2s`, `5m`, `1h`, `7d`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

const TIME_UNITS_MS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

impl Span {
    /// `count` milliseconds.
    #[must_use]
    pub const fn ms(count: u64) -> Self {
        Self(Duration::from_millis(count))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0.as_millis() as u64;
        let fits = |(_, unit): &&(&str, u64)| ms >= *unit && ms.is_multiple_of(*unit);
        let (name, unit) = TIME_UNITS_MS.iter().find(fits).unwrap_or(&("ms", 1));
        write!(f, "{}{name}", ms / unit)
    }
}

impl Value for Span {
    const TYPE: &'static str = "duration";
    const HINT: Option<&'static str> = Some(DURATION_UNITS);

    fn read(text: &str) -> Option<Self> {
        // Reject fractions of a millisecond. `--print-config` prints whole milliseconds, so it
        // would show a different value from the one in effect.
        let is_whole = |duration: &Duration| duration.subsec_nanos().is_multiple_of(1_000_000);
        parse_duration(text).ok().filter(is_whole).map(Self)
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

impl Value for u32 {
    const TYPE: &'static str = "number";

    fn read(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn show(&self) -> String {
        self.to_string()
    }

    fn to_toml(&self) -> toml::Value {
        (*self).into()
    }
}

impl Value for bool {
    const TYPE: &'static str = "`true` or `false`";

    fn read(text: &str) -> Option<Self> {
        text.to_ascii_lowercase().parse().ok()
    }

    fn show(&self) -> String {
        self.to_string()
    }

    fn to_toml(&self) -> toml::Value {
        (*self).into()
    }
}

impl Value for PathBuf {
    const TYPE: &'static str = "path";
    const HINT: Option<&'static str> =
        Some("~/ for the home directory; ~USER and $VARIABLE are not expanded");

    fn read(text: &str) -> Option<Self> {
        let path = expand_home(Path::new(text));
        // Reject a path with an unexpanded `~` or `$VARIABLE`. Otherwise the broker would create a
        // directory that is literally named `$HOME` and store its data there.
        let unexpanded = path.to_string_lossy().starts_with(['~', '$']) && !path.exists();
        (!text.is_empty() && !unexpanded).then_some(path)
    }

    fn show(&self) -> String {
        self.display().to_string()
    }
}

impl Value for String {
    const TYPE: &'static str = "text";

    fn read(text: &str) -> Option<Self> {
        (!text.is_empty()).then(|| text.to_owned())
    }

    fn show(&self) -> String {
        self.clone()
    }
}

impl<T: Value> Value for Option<T> {
    const TYPE: &'static str = T::TYPE;
    const HINT: Option<&'static str> = T::HINT;
    const IS_SENSITIVE: bool = T::IS_SENSITIVE;

    fn read(text: &str) -> Option<Self> {
        T::read(text).map(Some)
    }

    fn show(&self) -> String {
        self.as_ref().map_or_else(String::new, T::show)
    }

    fn to_toml(&self) -> toml::Value {
        self.as_ref().map_or_else(|| "".into(), T::to_toml)
    }
}

impl Value for HostPort {
    const TYPE: &'static str = "host:port";

    fn read(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn show(&self) -> String {
        self.to_string()
    }
}

/// An entry of `initial_brokers`, such as `1@127.0.0.1:7171`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{id}@{address}")]
pub struct InitialBroker {
    /// The broker's id.
    pub id: BrokerId,
    /// The address at which other brokers reach its internal listener.
    pub address: HostPort,
}

impl FromStr for InitialBroker {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (id, address) = text.trim().split_once('@').ok_or(())?;
        Ok(Self { id: BrokerId(id.parse().map_err(|_| ())?), address: address.parse()? })
    }
}

impl Value for Vec<InitialBroker> {
    const TYPE: &'static str = "list of id@host:port";

    fn read(text: &str) -> Option<Self> {
        let mut list: Self = text.split(',').map(|one| one.parse().ok()).collect::<Option<_>>()?;
        // Sort, so that lists compare equal regardless of the order in which they were written.
        list.sort();
        Some(list)
    }

    fn show(&self) -> String {
        self.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    fn to_toml(&self) -> toml::Value {
        toml_list(self)
    }
}

impl Value for Vec<HostPort> {
    const TYPE: &'static str = "list of host:port";

    fn read(text: &str) -> Option<Self> {
        text.split(',').map(|one| one.trim().parse().ok()).collect()
    }

    fn show(&self) -> String {
        self.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    fn to_toml(&self) -> toml::Value {
        toml_list(self)
    }
}

macro_rules! words {
    ($(#[$doc:meta])* $name:ident: $type:literal { $($(#[$word_doc:meta])* $variant:ident = $word:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum $name {
            $($(#[$word_doc])* $variant,)*
        }

        impl $name {
            /// The value's name in the configuration.
            #[must_use]
            pub const fn word(self) -> &'static str {
                match self { $(Self::$variant => $word,)* }
            }

            /// Parses a name from the configuration.
            #[must_use]
            pub fn from_word(word: &str) -> Option<Self> {
                match word { $($word => Some(Self::$variant),)* _ => None }
            }
        }

        impl Value for $name {
            const TYPE: &'static str = $type;

            fn read(text: &str) -> Option<Self> {
                Self::from_word(&text.to_ascii_lowercase())
            }

            fn show(&self) -> String {
                self.word().to_owned()
            }
        }
    };
}

pub(super) use words;

words! {
    /// The format of log lines.
    LogFormat: "`text` or `json`" {
        /// Human-readable text.
        Text = "text",
        /// One JSON object per line.
        Json = "json",
    }
}

words! {
    /// The log level.
    LogLevel: "`error`, `warn`, `info`, `debug` or `trace`" {
        /// An operator must act.
        Error = "error",
        /// Something failed, and the broker carried on.
        Warn = "warn",
        /// State changes and administrative actions.
        Info = "info",
        /// One line per request.
        Debug = "debug",
        /// Internal details.
        Trace = "trace",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_read_back_as_they_are_shown() {
        for bytes in [0, 1, 1023, 1024, 65_536, 3 << 20, 5 << 30, (1 << 20) + 1] {
            assert_eq!(ByteSize::read(&ByteSize(bytes).show()), Some(ByteSize(bytes)));
        }
        for ms in [0, 1, 999, 1_000, 90_000, 60_000, 7_200_000] {
            assert_eq!(Span::read(&Span::ms(ms).show()), Some(Span::ms(ms)));
        }
        let brokers = Vec::<InitialBroker>::read("2@[::1]:7171, 1@b-1.example:1").unwrap();
        assert_eq!(brokers.show(), "1@b-1.example:1,2@[::1]:7171");
    }

    #[test]
    fn what_is_ambiguous_or_malformed_is_refused() {
        for text in ["500", "ms", "500us", "-1s", "18446744073709551615h"] {
            assert_eq!(Span::read(text), None, "{text}");
        }
        for text in ["", "MiB", "1 MBit", "-1", "18446744073709551615GiB"] {
            assert_eq!(ByteSize::read(text), None, "{text}");
        }
        for text in ["", "host", "host:", ":1", "a b:1", "::1:70", "host:70000"] {
            assert_eq!(HostPort::read(text), None, "{text}");
        }
        for text in ["", "1", "@h:1", "x@h:1", "1@h:1,,2@h:2"] {
            assert_eq!(Vec::<InitialBroker>::read(text), None, "{text}");
        }
    }
}
