//! The table of config keys, with the type, bounds and description of each.

use tidelog_text::ListenerId;

use super::values::{Value, within};
use super::{
    AuthorizationMode, CertificatePrincipal, ClientAuth, Config, NetworkListener, Proxies, TlsMode,
    TokenHash, networks,
};

/// A config key, whose value is stored in a `T`.
pub(super) struct Key<T = Config> {
    /// The full name, with sections joined by dots.
    pub(super) name: &'static str,
    /// The name of the value's type.
    pub(super) kind: &'static str,
    /// A syntax hint for the error when a value is rejected.
    pub(super) hint: Option<&'static str>,
    /// Whether an error must not quote a rejected value.
    pub(super) is_sensitive: bool,
    /// The inclusive minimum and maximum, if any.
    pub(super) bounds: Option<(&'static str, &'static str)>,
    /// Whether the key must be set.
    pub(super) required: bool,
    /// The description, including the effects of a bad value.
    pub(super) text: &'static str,
    /// Parses and stores a value. Returns `false` if it is malformed or out of bounds.
    pub(super) put: fn(&mut T, &str) -> bool,
    /// Formats the current value.
    pub(super) show: fn(&T) -> String,
    /// The current value, as a file has it.
    pub(super) to_toml: fn(&T) -> toml::Value,
}

/// The environment variable that overrides the key with this full name.
#[must_use]
pub fn variable_of(name: &str) -> String {
    // `TIDELOG_TLS_CERT` and `TIDELOG_TLS_KEY` name the client certificate of the command line.
    let prefix = if name.starts_with("tls.") { "TIDELOG_LISTENER_" } else { "TIDELOG_" };
    format!("{prefix}{}", name.replace('.', "_").to_uppercase())
}

impl Key {
    /// The environment variable that overrides this key.
    pub(super) fn variable(&self) -> String {
        variable_of(self.name)
    }
}

impl<T> Key<T> {
    /// Describes the allowed values, for error messages.
    pub(super) fn allowed(&self) -> String {
        match self.bounds {
            Some((least, most)) => format!("a {} from {least} to {most}", self.kind),
            // A list of choices such as "`text` or `json`" reads correctly without a leading "a".
            None if self.kind.starts_with('`') => self.kind.to_owned(),
            None => format!("a {}", self.kind),
        }
    }
}

/// Looks up a key by name.
pub(super) fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// Looks up a key of a network's listener by its full name.
pub(super) fn find_in_network(name: &str) -> Option<(ListenerId, &'static Key<NetworkListener>)> {
    let (id, rest) = networks::split(name.strip_prefix("network.")?, '.')?;
    Some((id, NETWORK_KEYS.iter().find(|key| key.name == rest)?))
}

/// Returns the full name of the key that an environment variable sets.
pub(super) fn name_of_variable(variable: &str) -> Option<String> {
    if let Some(key) = KEYS.iter().find(|key| key.variable() == variable) {
        return Some(key.name.to_owned());
    }
    let name = variable.strip_prefix("TIDELOG_NETWORK_")?.to_lowercase();
    let (id, rest) = networks::split(&name, '_')?;
    let key = NETWORK_KEYS.iter().find(|key| key.name.replace('.', "_") == rest)?;
    Some(format!("{}.{}", id.section(), key.name))
}

macro_rules! keys {
    ($(#[$doc:meta])* static $table:ident for $owner:ty; $($name:literal: $type:ty = $($field:ident).+ $(in $least:literal to $most:literal)? $(, $required:ident)?; $text:literal)*) => {
        $(#[$doc])*
        pub(super) static $table: &[Key<$owner>] = &[$(Key {
            name: $name,
            kind: <$type as Value>::TYPE,
            hint: <$type as Value>::HINT,
            is_sensitive: <$type as Value>::IS_SENSITIVE,
            bounds: bounds!($($least, $most)?),
            required: required!($($required)?),
            text: $text,
            put: |config, text| {
                let Some(value) = <$type as Value>::read(text) else { return false };
                $(if !within(&value, $least, $most) { return false })?
                config.$($field).+ = value;
                true
            },
            show: |config| config.$($field).+.show(),
            to_toml: |config| config.$($field).+.to_toml(),
        },)*];
    };
}

macro_rules! bounds {
    () => {
        None
    };
    ($least:literal, $most:literal) => {
        Some(($least, $most))
    };
}

macro_rules! required {
    () => {
        false
    };
    (required) => {
        true
    };
}

use std::path::PathBuf;

use tidelog_text::HostPort;

use super::values::{ByteSize, InitialBroker, LogFormat, LogLevel, Span};

keys! {
    /// The keys of each listener in `network`, without the prefix `network.NAME.PROTOCOL`.
    static NETWORK_KEYS for NetworkListener;
    "bind": Option<HostPort> = bind;
    "The address of a further listener, on a [network](networks.md) whose clients need other addresses. `NAME` has lowercase letters and digits, and `PROTOCOL` is `client` or `kafka`. Set it on all brokers or on none."
    "advertised": Option<HostPort> = advertised;
    "The address that this network's clients are told to connect to. Defaults to `bind`."
    "proxy_from": Proxies = proxy_from;
    "Like `listener.client.proxy_from`, for this listener."
    "tls.mode": TlsMode = tls.mode;
    "Overrides `tls.mode` for this listener."
    "tls.cert": Option<PathBuf> = tls.cert;
    "Overrides `tls.cert` for this listener."
    "tls.key": Option<PathBuf> = tls.key;
    "Overrides `tls.key` for this listener."
    "tls.client_ca": Option<PathBuf> = tls.client_ca;
    "Overrides `tls.client_ca` for this listener."
    "tls.client_auth": ClientAuth = tls.client_auth;
    "Overrides `tls.client_auth` for this listener."
}

keys! {
    /// All keys other than those in `network`, in the order of the file.
    static KEYS for Config;
    "broker_id": Option<u32> = broker_id in "1" to "2147483647";
    "The broker's id, unique in the cluster. A second broker with the same id is rejected. With `seeds` you can omit it: the cluster then assigns an id that was never used, and the broker stores it in `data_dir`. Beware that a broker without a configured id joins as a new broker if it starts with an empty `data_dir`, for example because its disk is not mounted."
    "data_dir": PathBuf = data_dir, required;
    "The directory for all of this broker's data, relative to the working directory. The broker refuses to start on another broker's directory."
    "rack": Option<String> = rack;
    "The broker's rack or availability zone. A partition's replicas are spread across [racks](networks.md#racks). If this is unset or wrong, one rack may hold all replicas."
    "initial_brokers": Vec<InitialBroker> = initial_brokers;
    "The ids and internal addresses of the 1, 3 or 5 brokers that form a new cluster. The list must be the same on all of them, and a broker with a different list is rejected. It never changes: a broker whose id is not listed joins through these brokers. Set this, `seeds` or both."
    "seeds": Vec<HostPort> = seeds;
    "Internal addresses of brokers in an existing cluster that this broker joins. The broker waits until at least one of them responds. A name may resolve to several brokers. Beside `initial_brokers`, a new cluster forms only once every seed has responded that it is empty, so a seed that is down blocks the first start."
    "tls.mode": TlsMode = tls.defaults.mode;
    "Whether the listeners use [TLS](security.md). The keys in `tls` apply to all listeners but the internal one. `accept` and `prefer` allow both TLS and plaintext on the same port, so that clients can move one at a time."
    "tls.cert": Option<PathBuf> = tls.defaults.cert;
    "The PEM file with the listeners' certificate, followed by any intermediate CAs. It must be valid for the advertised hosts. The broker rereads all TLS files every 10 s."
    "tls.key": Option<PathBuf> = tls.defaults.key;
    "The PEM file with the certificate's private key, unencrypted."
    "tls.client_ca": Option<PathBuf> = tls.defaults.client_ca;
    "The PEM file with the CAs that sign client certificates."
    "tls.client_auth": ClientAuth = tls.defaults.client_auth;
    "Whether TLS clients need a certificate. With `optional`, a client may send none, but not an invalid one."
    "listener.client.bind": HostPort = listener.client.bind;
    "The address on which the broker serves clients. Clients must be able to reach it."
    "listener.client.advertised": Option<HostPort> = listener.client.advertised;
    "The address that clients are told to connect to. Defaults to `bind`. If it is wrong, clients can bootstrap but cannot reach the other brokers."
    "listener.client.proxy_from": Proxies = proxies.client;
    "The load balancers whose connections begin with a [PROXY protocol](networks.md#behind-a-load-balancer) header. The broker takes the client's address from it, so a listed host can pass any ACL's host condition."
    "listener.client.tls.mode": TlsMode = tls.client.mode;
    "Overrides `tls.mode` for the gRPC client listener."
    "listener.client.tls.cert": Option<PathBuf> = tls.client.cert;
    "Overrides `tls.cert` for the gRPC client listener."
    "listener.client.tls.key": Option<PathBuf> = tls.client.key;
    "Overrides `tls.key` for the gRPC client listener."
    "listener.client.tls.client_ca": Option<PathBuf> = tls.client.client_ca;
    "Overrides `tls.client_ca` for the gRPC client listener."
    "listener.client.tls.client_auth": ClientAuth = tls.client.client_auth;
    "Overrides `tls.client_auth` for the gRPC client listener."
    "listener.internal.bind": HostPort = listener.internal.bind;
    "The address on which the broker serves other brokers. If they cannot reach it, they consider this broker dead."
    "listener.internal.advertised": Option<HostPort> = listener.internal.advertised;
    "The address that other brokers connect to. Defaults to this broker's address in `initial_brokers`, or else to `bind`. If it is wrong, the broker drops out of all its Raft groups."
    "listener.internal.tls.mode": TlsMode = tls.internal.mode;
    "Whether brokers use mutual TLS with each other. `accept` and `prefer` both allow incoming plaintext, but only `prefer` connects with TLS. [Change a running cluster](security.md#securing-a-running-cluster) one step at a time, or its brokers cannot reach each other."
    "listener.internal.tls.cert": Option<PathBuf> = tls.internal.cert;
    "The PEM file with this broker's certificate, which must name it as `tidelog://CLUSTER/broker/ID`. A broker without `broker_id` takes that id."
    "listener.internal.tls.key": Option<PathBuf> = tls.internal.key;
    "The PEM file with the certificate's private key, unencrypted."
    "listener.internal.tls.client_ca": Option<PathBuf> = tls.internal.client_ca;
    "The PEM file with the CAs that sign the brokers' certificates. Anyone who can get a broker certificate from them controls the cluster."
    "listener.http.bind": HostPort = listener.http.bind;
    "The address that serves `/metrics`, `/healthz` and `/readyz`. Unless ACLs are enforced, anyone can read the metrics."
    "listener.http.advertised": Option<HostPort> = listener.http.advertised;
    "The HTTP address that is advertised to monitoring tools. Defaults to `bind`."
    "listener.http.tls.mode": TlsMode = tls.http.mode;
    "Overrides `tls.mode` for the HTTP listener."
    "listener.http.tls.cert": Option<PathBuf> = tls.http.cert;
    "Overrides `tls.cert` for the HTTP listener."
    "listener.http.tls.key": Option<PathBuf> = tls.http.key;
    "Overrides `tls.key` for the HTTP listener."
    "listener.http.tls.client_ca": Option<PathBuf> = tls.http.client_ca;
    "Overrides `tls.client_ca` for the HTTP listener."
    "listener.http.tls.client_auth": ClientAuth = tls.http.client_auth;
    "Overrides `tls.client_auth` for the HTTP listener."
    "listener.kafka.bind": Option<HostPort> = kafka.bind;
    "The address on which the broker serves [Kafka clients](kafka.md). Without it, the Kafka listener is off. Set it on all brokers or on none."
    "listener.kafka.advertised": Option<HostPort> = kafka.advertised;
    "The address that Kafka clients are told to connect to. Defaults to `bind`. If it is wrong, clients can bootstrap but cannot produce or consume."
    "listener.kafka.proxy_from": Proxies = proxies.kafka;
    "Like `listener.client.proxy_from`, for the Kafka listener."
    "listener.kafka.tls.mode": TlsMode = tls.kafka.mode;
    "Overrides `tls.mode` for the Kafka listener."
    "listener.kafka.tls.cert": Option<PathBuf> = tls.kafka.cert;
    "Overrides `tls.cert` for the Kafka listener."
    "listener.kafka.tls.key": Option<PathBuf> = tls.kafka.key;
    "Overrides `tls.key` for the Kafka listener."
    "listener.kafka.tls.client_ca": Option<PathBuf> = tls.kafka.client_ca;
    "Overrides `tls.client_ca` for the Kafka listener."
    "listener.kafka.tls.client_auth": ClientAuth = tls.kafka.client_auth;
    "Overrides `tls.client_auth` for the Kafka listener."
    "listener.amqp.bind": Option<HostPort> = amqp.bind;
    "The address on which the broker serves [AMQP 0-9-1 clients](amqp.md). Without it, the AMQP listener is off."
    "listener.amqp.consumer_timeout": Option<Span> = amqp.consumer_timeout;
    "How long an AMQP consumer may keep a message without acking it, like RabbitMQ's `consumer_timeout`. The default is `30m`, and `0ms` means no limit. A queue's `x-consumer-timeout` overrides it. Celery needs more than its longest countdown. It also limits how long a transaction may hold a message uncommitted."
    "listener.amqp.proxy_from": Proxies = proxies.amqp;
    "Like `listener.client.proxy_from`, for the AMQP listener."
    "listener.amqp.tls.mode": TlsMode = amqp.tls.mode;
    "Overrides `tls.mode` for the AMQP listener."
    "listener.amqp.tls.cert": Option<PathBuf> = amqp.tls.cert;
    "Overrides `tls.cert` for the AMQP listener."
    "listener.amqp.tls.key": Option<PathBuf> = amqp.tls.key;
    "Overrides `tls.key` for the AMQP listener."
    "listener.amqp.tls.client_ca": Option<PathBuf> = amqp.tls.client_ca;
    "Overrides `tls.client_ca` for the AMQP listener."
    "listener.amqp.tls.client_auth": ClientAuth = amqp.tls.client_auth;
    "Overrides `tls.client_auth` for the AMQP listener."
    "listener.sqs.bind": Option<HostPort> = sqs.bind;
    "The address on which the broker serves [SQS clients](sqs.md). Without it, the SQS listener is off."
    "listener.sqs.proxy_from": Proxies = proxies.sqs;
    "Like `listener.client.proxy_from`, for the SQS listener."
    "listener.sqs.tls.mode": TlsMode = sqs.tls.mode;
    "Overrides `tls.mode` for the SQS listener."
    "listener.sqs.tls.cert": Option<PathBuf> = sqs.tls.cert;
    "Overrides `tls.cert` for the SQS listener."
    "listener.sqs.tls.key": Option<PathBuf> = sqs.tls.key;
    "Overrides `tls.key` for the SQS listener."
    "listener.sqs.tls.client_ca": Option<PathBuf> = sqs.tls.client_ca;
    "Overrides `tls.client_ca` for the SQS listener."
    "listener.sqs.tls.client_auth": ClientAuth = sqs.tls.client_auth;
    "Overrides `tls.client_auth` for the SQS listener."
    "listener.console.bind": Option<HostPort> = console.bind;
    "The address on which the broker serves the [web console](console.md) and its JSON API. Without it, the console is off."
    "listener.console.host": Option<String> = console.host;
    "The host name in the console's URL. While anonymous clients have access, the console answers only to this name, the host in `bind`, `localhost` and IP addresses."
    "listener.console.proxy_from": Proxies = proxies.console;
    "Like `listener.client.proxy_from`, for the console listener."
    "listener.console.tls.mode": TlsMode = console.tls.mode;
    "Overrides `tls.mode` for the console listener."
    "listener.console.tls.cert": Option<PathBuf> = console.tls.cert;
    "Overrides `tls.cert` for the console listener."
    "listener.console.tls.key": Option<PathBuf> = console.tls.key;
    "Overrides `tls.key` for the console listener."
    "listener.console.tls.client_ca": Option<PathBuf> = console.tls.client_ca;
    "Overrides `tls.client_ca` for the console listener."
    "listener.console.tls.client_auth": ClientAuth = console.tls.client_auth;
    "Overrides `tls.client_auth` for the console listener."
    "listener.registry.bind": Option<HostPort> = registry.bind;
    "The address on which the broker serves the [schema registry](schemas.md)'s REST API. Without it, the registry listener is off."
    "listener.registry.proxy_from": Proxies = proxies.registry;
    "Like `listener.client.proxy_from`, for the registry listener."
    "listener.registry.tls.mode": TlsMode = registry.tls.mode;
    "Overrides `tls.mode` for the registry listener."
    "listener.registry.tls.cert": Option<PathBuf> = registry.tls.cert;
    "Overrides `tls.cert` for the registry listener."
    "listener.registry.tls.key": Option<PathBuf> = registry.tls.key;
    "Overrides `tls.key` for the registry listener."
    "listener.registry.tls.client_ca": Option<PathBuf> = registry.tls.client_ca;
    "Overrides `tls.client_ca` for the registry listener."
    "listener.registry.tls.client_auth": ClientAuth = registry.tls.client_auth;
    "Overrides `tls.client_auth` for the registry listener."
    "security.authorization": AuthorizationMode = security.authorization;
    "With `off`, every client is anonymous and may do everything. With `enforce`, clients must authenticate and may do only what an [ACL](security.md#access-control) allows. `warn` is the step between: it checks the credentials that clients present, and records what `enforce` would deny."
    "security.admin_token_sha256": Vec<TokenHash> = security.admin_token_sha256;
    "The SHA-256 hashes of the tokens that authenticate as `User:admin`, who may do everything. These tokens work before the cluster has formed and without a metadata quorum. List two to replace one without downtime."
    "security.admins": Vec<String> = security.admins;
    "Further principals to which ACLs and quotas don't apply, such as `User:CN=ops` or `Group:oidc:sre`. Use the same list on all brokers."
    "security.anonymous_clients": bool = security.anonymous_clients;
    "Whether `enforce` admits clients without credentials, as `User:ANONYMOUS`. They get what the ACLs allow that principal and `User:*`."
    "security.anonymous_metrics": bool = security.anonymous_metrics;
    "Whether `/metrics` needs no credentials. Otherwise it needs `Describe` on the cluster, because metrics name topics and groups."
    "security.certificate_principal": CertificatePrincipal = security.certificate_principal;
    "What names the user of a client certificate: the whole subject, as in `User:CN=billing,O=Shop`, or its common name, as in `User:billing`. With `common_name`, the CA can issue a certificate for any user except `admin`."
    "security.insecure": bool = security.insecure;
    "Accepts listeners that are reachable from other machines without `tls.mode = require` and `enforce`. Without this key, such a listener keeps the broker from starting."
    "security.oidc.issuer": Option<String> = security.oidc.issuer;
    "The `iss` claim of the JWTs that the broker accepts. Without it, the broker accepts none."
    "security.oidc.audience": Option<String> = security.oidc.audience;
    "A value that the `aud` claim must contain. Choose one that only Tidelog uses, or tokens for other services work here too."
    "security.oidc.jwks": Option<String> = security.oidc.jwks;
    "The `https` address or the path of the provider's public keys, a JSON Web Key Set. By default, the broker takes the address from the issuer's discovery document. The address of such a document works here too. An address is read every 5 minutes, and at most once a minute for a token with an unknown key. A file is read every 10 s."
    "security.oidc.jwks_ca": Option<PathBuf> = security.oidc.jwks_ca;
    "A PEM file with the CAs that sign the provider's certificate. By default, the broker trusts the operating system's CAs."
    "security.oidc.jwks_token_file": Option<PathBuf> = security.oidc.jwks_token_file;
    "A file with a bearer token that the broker sends when it downloads the discovery document and the keys, as the API server of Kubernetes requires. The file is read for each download."
    "security.oidc.user_claim": String = security.oidc.user_claim;
    "The claim that names the user. The principal is `User:oidc:` followed by its value. Don't choose a claim that users can edit."
    "security.oidc.groups_claim": Option<String> = security.oidc.groups_claim;
    "The claim that lists the user's groups, such as `groups` or `realm_access.roles`. Each adds the principal `Group:oidc:` followed by its name. A token that says that the claim is held elsewhere is refused."
    "security.oidc.require_at_jwt": bool = security.oidc.require_at_jwt;
    "Whether a token's header must have the type `at+jwt` (RFC 9068). This refuses ID tokens for the same audience. Turn it on if your provider sets that type."
    "limits.in_flight_bytes": ByteSize = limits.in_flight_bytes in "1MiB" to "64GiB";
    "The memory for produced batches that are waiting for an ack, across all partitions. When it is full, producers are told to back off. A higher value uses more memory."
    "limits.in_flight_bytes_per_partition": ByteSize = limits.in_flight_bytes_per_partition in "1MiB" to "64GiB";
    "The share of `limits.in_flight_bytes` that one partition may use, so that a partition without a quorum cannot use all of it. A low value limits the throughput of busy partitions."
    "limits.partition_rate_max": ByteSize = limits.partition_rate_max in "0B" to "10GiB";
    "The maximum produce rate of one partition, in bytes per second, or 0 for no limit. Above it, acks are delayed by up to a second, and then producers are told to back off. Without a limit, a hot partition can delay acks for the others."
    "limits.bulk_write_bytes": ByteSize = limits.bulk_write_bytes in "0B" to "64GiB";
    "The most bytes that a high-throughput partition may have in flight to its replicas while other partitions on the broker receive small, latency-sensitive writes. If a round trip to its quorum takes more than 4 ms, the limit grows in proportion. 0 disables this throttle. A low value slows busy partitions. A high value delays acks for the other partitions."
    "limits.fetch_bytes": ByteSize = limits.fetch_bytes in "1MiB" to "64GiB";
    "The memory for batches that were read for consumers but not sent yet. When it runs low, fetch responses get smaller. A higher value uses more memory."
    "limits.receive_bytes": ByteSize = limits.receive_bytes in "1MiB" to "64GiB";
    "The memory for partially received requests and for large responses that clients have not read yet. When it is full, gRPC calls fail with `RESOURCE_EXHAUSTED` and Kafka requests wait. A low value rejects large batches that arrive concurrently. A higher value uses more memory."
    "limits.connections": u32 = limits.connections in "16" to "100000";
    "The maximum number of client connections, in all protocols together. The broker takes at most half as many as it may open files. Further connections are refused, apart from a few for administration."
    "limits.client_bytes": Option<ByteSize> = limits.client_bytes in "16MiB" to "64GiB";
    "The [memory](limits.md#memory) that all connections, calls and their buffers share. The default is 384MiB (less with fewer than 4096 `limits.calls` or 1024 `limits.fetch_streams`), plus 2MiB for each of the first 1024 of `limits.connections`, plus up to 972MiB with TLS."
    "limits.calls": u32 = limits.calls in "16" to "1000000";
    "The maximum number of concurrent client calls, including streams. Further calls fail with `RESOURCE_EXHAUSTED`. Each takes memory from `limits.client_bytes`."
    "limits.fetch_streams": u32 = limits.fetch_streams in "1" to "1000000";
    "The maximum number of open fetch streams. Further streams fail with `RESOURCE_EXHAUSTED`. Each takes memory from `limits.client_bytes`."
    "limits.producers_per_partition": u32 = limits.producers_per_partition in "10000" to "300000";
    "The most idempotent producers that may write to one partition within 10 minutes, which is how long it remembers each to detect retries. Further ones must retry. A higher value uses more [memory](limits.md#memory)."
    "raft.heartbeat": Span = raft.heartbeat in "10ms" to "1s";
    "The interval between heartbeats. One heartbeat, sent at least every 500 ms, covers all partitions that two brokers share. A partition sends its own only to a replica that is behind. A leader stops serving when a majority of replicas has not responded for 2 s, so with a long interval a single lost heartbeat can interrupt service."
    "raft.election_min": Span = raft.election_min in "50ms" to "60s";
    "The minimum Raft election timeout. A dead broker is detected sooner, after `raft.probe_missed`, so this timeout matters when a leader replica fails while its broker stays up. If it is too short, an overloaded broker loses its leaderships. If it is too long, failover from such a replica is slow."
    "raft.election_max": Span = raft.election_max in "100ms" to "120s";
    "The maximum Raft election timeout. If it is too close to `raft.election_min`, replicas start elections at the same time and split the vote."
    "raft.probe": Span = raft.probe in "10ms" to "10s";
    "How often this broker pings every other broker to check that it is alive. A short interval costs CPU. A long one delays the detection of a dead broker."
    "raft.probe_missed": Span = raft.probe_missed in "50ms" to "60s";
    "How long a broker may fail to answer the pings of `raft.probe` before it is considered dead. A broker that is restarting, or has recently answered slowly, gets up to three times as long. If this is too short, an overloaded broker loses its leaderships. If it is too long, failover from a frozen broker is slow."
    "raft.sleep_after": Span = raft.sleep_after in "0ms" to "1h";
    "How long a partition must go without writes to count as idle. An idle partition sends nothing to a replica that is not running. With `0ms`, no partition is idle, and each sends its own heartbeats instead of sharing the broker's, which costs far more CPU."
    "storage.flush_threads": u32 = storage.flush_threads in "1" to "64";
    "The number of threads that write and fsync logs. With too few, writes wait for a free thread, which delays acks. More threads than the disk can serve at once bring no gain."
    "storage.read_threads": u32 = storage.read_threads in "1" to "64";
    "The number of threads that read from disk. With too few, lagging consumers queue behind each other."
    "storage.read_rate_max": ByteSize = storage.read_rate_max in "0B" to "10GiB";
    "The maximum rate at which all consumers together read data that is not in `storage.tail_cache`, in bytes per second, or 0 for no limit. If this is below the produce rate, lagging consumers never catch up. If it is too high, a consumer that reads old data can saturate the disk and delay acks to producers."
    "storage.read_percent": u32 = storage.read_percent in "1" to "100";
    "The percentage of time that fetch streams together may spend reading from disk while the broker receives small, latency-sensitive writes. Reads from the page cache don't count, and 100 disables this throttle. Each stream may still read twice as fast as its partition grows, so that it can catch up. A low value slows consumers that read old data, and a high one delays acks to producers."
    "storage.tail_cache": ByteSize = storage.tail_cache in "1MiB" to "64GiB";
    "The size of the in-memory cache of the entries that were written or read in the last two minutes, across all partitions. It takes the place of the page cache for recent records. Followers use at most a quarter. If it is too small, consumers and followers read from disk. A higher value uses more memory."
    "storage.commands_segment": ByteSize = storage.commands_segment in "4KiB" to "1GiB";
    "The segment size of the metadata log and the group coordinators' logs. Each new segment starts with a snapshot. A small value causes frequent snapshots, and a large one slows startup."
    "storage.free_min": ByteSize = storage.free_min in "0B" to "1024GiB";
    "The broker rejects records while the disk of `data_dir` has less free space than this. Reads, deletions and metadata changes continue. 0 disables the check. If the value is too low, the disk can still fill up, which stops replicas."
    "storage.encrypted_disks": bool = storage.encrypted_disks;
    "Your statement that the disks of all brokers, and any object store, are encrypted. Tidelog encrypts nothing itself. Only with this do [SQS queues](sqs.md#policies-and-encryption) accept `SqsManagedSseEnabled`."
    "storage.clean_every": Span = storage.clean_every in "100ms" to "10m";
    "The interval between checks for segments that retention or trimming allows to be deleted. A short interval costs CPU, and a long one frees disk space late."
    "storage.spares_max": u32 = storage.spares_max in "0" to "1024";
    "How many files of deleted segments a busy partition may keep to reuse for new segments, because overwriting a file is faster than growing one. An unused file is removed after six intervals of `storage.clean_every`. 0 disables reuse, which suits copy-on-write file systems. A low value slows writes and syncs, and a high one uses more disk space."
    "storage.scrub_every": Span = storage.scrub_every in "1s" to "365d";
    "How often the broker rereads all its data in the background to detect corruption (scrubbing). A short period costs disk reads. With a long one, a second replica may become corrupt before the first is repaired."
    "storage.scrub_rate_max": ByteSize = storage.scrub_rate_max in "0B" to "10GiB";
    "The maximum read rate of the background corruption check (scrubbing), in bytes per second. 0 disables the check, so corruption is detected only when the data is read."
    "storage.compact_rate_max": ByteSize = storage.compact_rate_max in "0B" to "10GiB";
    "The maximum read rate of log compaction, in bytes per second. 0 disables compaction. If the rate is too low, compacted topics keep many superseded records. If it is too high, producers and consumers see more latency. The [cluster setting](balancing.md#settings) of the same name replaces it."
    "storage.compact_keys": ByteSize = storage.compact_keys in "1MiB" to "16GiB";
    "The memory for the table of record keys that log compaction builds, including overhead. Keys that do not fit are sorted in a temporary file in the partition's directory. A higher value uses more memory."
    "journal.partitions_min": u32 = journal.partitions_min in "0" to "1000000";
    "While at least this many partitions on the broker get small writes within a second, those writes share one write and one fsync of a journal file, and reach their segments later. 0 disables the journal. With a low value, data is written twice for no gain. With a high one, many active partitions overload the broker with fsyncs."
    "replicas.move_rate_max": ByteSize = replicas.move_rate_max in "0B" to "10GiB";
    "The maximum rate at which this broker sends data to new replicas, in bytes per second, or 0 for no limit. If this is below the produce rate, new replicas never catch up and reassignments never finish. If it is too high, producers and consumers see more latency."
    "replicas.rebuild_after": Span = replicas.rebuild_after in "0ms" to "365d";
    "How long a broker may be down before its replicas are rebuilt on other brokers. With `0ms`, that is 15 minutes if the balancer is on, and otherwise never. If this is too short, a slow restart moves all of the broker's replicas. The [cluster setting](balancing.md#settings) of the same name replaces it."
    "transactions.timeout_max": Span = transactions.timeout_max in "1s" to "7d";
    "The longest transaction timeout that a producer may ask for, like Kafka's `transaction.max.timeout.ms`. If a producer disappears, its open transaction holds back read-committed consumers for up to its timeout."
    "replicas.respread_after": Span = replicas.respread_after in "0ms" to "365d";
    "How long the same brokers must have been live before the controller moves replicas of partitions that [depend on one rack](networks.md#racks). 0 disables this, which keeps a manual assignment within one rack. Use the same value on all brokers."
    "replicas.auto_replace": bool = replicas.auto_replace;
    "Whether the controller [replaces a broker](runbook.md#a-disk-is-wiped-or-not-mounted) that returns with an empty data directory at the same address, without an operator's approval. It does so only while every Raft group of that broker has a quorum without it. Leave it off if a disk can fail to mount. Use the same value on all brokers."
    "raft.bootstrap_wait": Option<Span> = raft.bootstrap_wait in "0ms" to "10m";
    "How long an empty initial broker waits for a call from a survivor of an earlier cluster before it forms a new one. The default is 4 s, or 400 ms if its internal address is a loopback address."
    "mirror.sources_dir": Option<PathBuf> = mirror.sources_dir;
    "The folder that holds a file `NAME.toml` for each [mirror's source](mirrors.md#sources). Every broker needs the same files, and reads them again every 10 s."
    "mirror.rate_max": ByteSize = mirror.rate_max in "0B" to "10GiB";
    "The most bytes per second that this broker fetches from the sources of all mirrors. `0B` means no limit. If this is below the sources' produce rate, the mirrors never catch up."
    "remote.url": Option<String> = remote.url;
    "The object store for [tiered topics](tiering.md) and for the backup of the cluster: `s3://BUCKET/PREFIX`, `gs://BUCKET/PREFIX`, `az://CONTAINER/PREFIX` or `file:///PATH`. Use the same value on all brokers."
    "remote.rehearsal_url": Option<String> = remote.rehearsal_url;
    "In a cluster that [rehearses a restore](backup.md#rehearse): the `remote.url` of the production cluster. The brokers only read it, with the same endpoint and credentials as their own store."
    "remote.endpoint": Option<String> = remote.endpoint;
    "The address of the store's server, such as `https://s3.example.com`, if it is not the cloud's own."
    "remote.region": Option<String> = remote.region;
    "The region of an S3 bucket. The default is `us-east-1`, unless the [environment](object-stores.md#addressing) names a region."
    "remote.credentials": Option<String> = remote.credentials;
    "Where the store's [credentials](object-stores.md#credentials) come from: the path of a file, `environment`, or `instance` for the cloud's identity service. Every store except a directory needs it."
    "remote.ca": Option<PathBuf> = remote.ca;
    "A PEM file with the CA certificates for the store's server. The default is the operating system's."
    "remote.proxy": Option<tidelog_remote::Proxy> = remote.proxy;
    "The HTTP [proxy](object-stores.md#proxy) for the store: `http://HOST:PORT` or `https://USER:PASSWORD@HOST:PORT`. A login needs `https://`, unless the proxy is on loopback. Brokers ignore `HTTPS_PROXY`, and always reach metadata services directly."
    "remote.kms_key": Option<String> = remote.kms_key;
    "The id, ARN or alias of the KMS key with which S3 [encrypts](object-stores.md#encryption) uploads (SSE-KMS). Without it, the bucket's default encryption applies."
    "remote.virtual_host": bool = remote.virtual_host;
    "Whether requests to S3 have the bucket's name in the [host name](object-stores.md#addressing), instead of the path."
    "remote.cache": ByteSize = remote.cache in "16MiB" to "64GiB";
    "The memory for records that are read from the store. With less than 1MiB per concurrent reader, the readers take turns."
    "remote.uploads": u32 = remote.uploads in "1" to "64";
    "How many objects of up to 32MiB this broker uploads at once. With too few, uploads fall behind the producers."
    "remote.delete_after": Span = remote.delete_after in "1s" to "30d";
    "How long an object is kept after nothing refers to it. It is deleted within twice this time. A short time causes more listings, and can delete objects that a running restore needs."
    "remote.keep_deleted": Span = remote.keep_deleted in "1s" to "365d";
    "How long the objects of a deleted topic are kept for `tidelog topic restore`."
    "remote.offsets_every": Span = remote.offsets_every in "1s" to "1d";
    "How often changed group offsets are uploaded. After a restore, consumers read again what they committed in this time."
    "remote.check_every": Span = remote.check_every in "1s" to "365d";
    "How often the brokers check that the backup can be restored."
    "groups.coordinators": u32 = groups.coordinators in "1" to "1000";
    "The number of group coordinators: the Raft groups that consumer groups are spread across. It is fixed when the first consumer group is created. With too few, busy groups share a leader. With too many, idle coordinators cost CPU."
    "kafka.auto_create_topics": bool = kafka.auto_create_topics;
    "Whether a Kafka client's metadata request for a missing topic creates that topic, as with Kafka's `auto.create.topics.enable`. If it is on, a misspelt name creates a topic."
    "kafka.default_partitions": u32 = kafka.default_partitions in "1" to "10000";
    "The partition count of a new topic if the Kafka client that creates it does not specify one, as with Kafka's `num.partitions`."
    "kafka.group_initial_rebalance_delay": Span = kafka.group_initial_rebalance_delay in "0ms" to "5m";
    "How long the first rebalance of an empty classic group waits for more members. A short delay causes more rebalances when many members start together, and a long one delays the first record."
    "kafka.group_session_timeout": Span = kafka.group_session_timeout in "3s" to "30m";
    "How long a member with `group.protocol=consumer` may go without a heartbeat. If this is too short, a pause removes the member. If it is too long, the partitions of a crashed member go unread."
    "kafka.offsets_retention": Span = kafka.offsets_retention in "0ms" to "3650d";
    "How long a consumer group without members keeps its committed offsets, as with Kafka's `offsets.retention.minutes`. `0ms` keeps them forever. If this is too short, a group that returns after a pause starts from its reset position."
    "log.level": LogLevel = log.level;
    "The log level. It can be changed while the broker runs. `debug` logs a line per request."
    "log.format": LogFormat = log.format;
    "The format of log lines."
}
