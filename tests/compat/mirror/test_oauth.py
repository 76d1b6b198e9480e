"""A mirror logs in with OAUTHBEARER. Apache Kafka checks each token's signature and expiry."""

import base64
import json
from urllib.parse import parse_qsl

import pytest
from harness.oidc import AUDIENCE, CLIENT_SECRET, Provider, SigningKey
from harness.records import numbered

from .mock_http import serve
from .secured import SecuredSource, SingleSecuredSite
from .sites import Site

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

CLIENT = {"username": "admin", "password": CLIENT_SECRET}


class OauthSource(SecuredSource):
    """Trusts the tokens of `provider`, and ends each session after 3 s."""

    def __init__(self, folder, java):
        self._keys = folder / "jwks.json"
        allowed = f"-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={self._keys.as_uri()}"
        super().__init__(folder, [*java, allowed])
        self.provider = Provider(self.certificates.server)
        self._keys.write_text(json.dumps({"keys": [self.provider.keys["RS256"].jwk()]}))

    def oauth_file(self, **sasl):
        return self.sasl_file(mechanism="OAUTHBEARER", **sasl)

    def _overrides(self, broker):
        listener = "listener.name.sasl_ssl.oauthbearer"
        module = "org.apache.kafka.common.security.oauthbearer.OAuthBearer"
        return f"""{super()._overrides(broker)}\
sasl.enabled.mechanisms=PLAIN,OAUTHBEARER
{listener}.sasl.jaas.config={module}LoginModule required;
{listener}.sasl.server.callback.handler.class={module}ValidatorCallbackHandler
{listener}.connections.max.reauth.ms=3000
sasl.oauthbearer.jwks.endpoint.url={self._keys.as_uri()}
sasl.oauthbearer.expected.audience={AUDIENCE}
sasl.oauthbearer.expected.issuer={self.provider.url}
sasl.oauthbearer.clock.skew.seconds=0
"""


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    source = OauthSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4"))
    with source.provider, source:
        yield source


@pytest.fixture(scope="module")
def site(pytestconfig, tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site"), pytestconfig.getoption("binary"), size=1) as started:
        yield started


def start_mirror(source, site, file):
    topic = source.rdkafka.create_topic()
    mirror = site.add_source(file)
    mirror.run("create", "--topics", topic)
    copy_record(source, mirror, topic)
    return mirror, topic


def copy_record(source, mirror, topic):
    (sent,) = source.rdkafka.produce(topic, numbered(1))
    mirror.wait_for_end(topic, sent.offset() + 1)


def refusal(site, file, secret=CLIENT_SECRET):
    message = site.add_source(file).error("create", "--topics", ".*", "--dry-run")
    assert secret not in message + site.brokers[1].stderr()
    return message


def test_a_token_file_is_read_again_after_its_token_expires(kafka, site):
    file = site.folder / "rotated.jwt"
    file.write_text(kafka.provider.token("admin") + "\n")
    text = kafka.oauth_file(token_file=file.name) + "extensions.logicalCluster = 'lkc-1'"
    mirror, topic = start_mirror(kafka, site, text)
    file.write_text(kafka.provider.token("admin", lifetime_s=-60))
    mirror.wait_for_problem(topic, "waiting", "invalid_token")
    file.write_text(kafka.provider.token("admin"))
    copy_record(kafka, mirror, topic)
    mirror.run("delete")


def test_tokens_from_an_endpoint_are_renewed_also_after_its_outage(kafka, site):
    requests = []
    is_down = False

    def issue(path, headers, body):
        requests.append((path, headers["authorization"], dict(parse_qsl(body))))
        grant = {"access_token": kafka.provider.token("admin", lifetime_s=6), "expires_in": 6}
        return (503, {}) if is_down else (200, grant)

    with serve(issue) as url:
        file = kafka.oauth_file(token_url=f"{url}/token?tenant=a", scope="read a&b", **CLIENT)
        mirror, topic = start_mirror(kafka, site, file)
        is_down = True
        mirror.wait_for_problem(topic, "waiting", "503")
        is_down = False
        copy_record(kafka, mirror, topic)
        mirror.run("promote", "--all")
    basic = "Basic " + base64.b64encode(f"admin:{CLIENT_SECRET}".encode()).decode()
    form = {"grant_type": "client_credentials", "scope": "read a&b"}
    assert requests == [("/token?tenant=a", basic, form)] * len(requests)


def test_an_https_endpoint_needs_its_ca_and_the_client_secret(kafka, site):
    secret = site.folder / "client.secret"
    keys = {"token_url": f"{kafka.provider.url}/token", "password_file": secret.name}
    trusting = lambda ca: kafka.oauth_file(username="admin", token_ca=ca.cert, **keys)
    secret.write_text("mistyped\n")
    assert "401" in refusal(site, trusting(kafka.certificates.root), "mistyped")
    secret.write_text(f"{CLIENT_SECRET}\n")
    assert "certificate" in refusal(site, trusting(kafka.certificates.other_root))
    mirror, _ = start_mirror(kafka, site, trusting(kafka.certificates.root))
    mirror.run("delete")


@pytest.mark.parametrize("fault", ["expiry", "audience", "signature"])
def test_a_refused_token_is_reported_but_not_shown(kafka, site, fault):
    faults = {
        "expiry": {"lifetime_s": -60},
        "audience": {"aud": "other"},
        "signature": {"key": SigningKey.generate()},
    }
    token = kafka.provider.token("admin", **faults[fault])
    (site.folder / "refused.jwt").write_text(token)
    assert "invalid_token" in refusal(site, kafka.oauth_file(token_file="refused.jwt"), token[-40:])


@pytest.mark.parametrize(
    ("status", "document", "cause"),
    [
        (400, {"error": "invalid_scope"}, "invalid_scope"),
        (200, {"id_token": "s3cret"}, "access_token"),
        (200, "s3cret", "access_token"),
    ],
)
def test_an_endpoints_failure_is_named(kafka, site, status, document, cause):
    with serve(lambda *_: (status, document)) as url:
        message = refusal(site, kafka.oauth_file(token_url=url, **CLIENT), "s3cret")
    assert cause in message
    assert "token_url" in message


def test_an_endpoint_that_has_stopped_is_named(kafka, site):
    with serve(None) as url:
        file = kafka.oauth_file(token_url=url, **CLIENT)
    assert "Connection refused" in refusal(site, file)


def test_a_mistake_in_the_sasl_section_is_named(kafka, site):
    (site.folder / "valid.jwt").write_text(kafka.provider.token("admin"))
    (site.folder / "empty.jwt").touch()
    url = f"{kafka.provider.url}/token"
    mistakes = [
        ({}, "token_file"),
        ({"token_file": "absent.jwt"}, "absent.jwt"),
        ({"token_file": "empty.jwt"}, "empty"),
        ({"token_file": "valid.jwt", "token_url": url, **CLIENT}, "token_url"),
        ({"token_url": url}, "username"),
        ({"token_url": url.replace("https", "ftp"), **CLIENT}, "https"),
        ({"token_file": "valid.jwt", "extensions.no_underscores": "1"}, "extensions"),
    ]
    found = [(cause, refusal(site, kafka.oauth_file(**keys))) for keys, cause in mistakes]
    assert [(cause, message) for cause, message in found if cause not in message] == []


def test_the_token_also_logs_in_to_a_tidelog_sources_client_listener(site, tmp_path):
    with SingleSecuredSite(tmp_path, site.binary) as source:
        rights = ["--operation", "all", "--cluster", "--topic", "*", "--group", "*"]
        source.cli.run("acl", "grant", "User:oidc:mirror", *rights)
        file = f"""{source.source_file()}
[tls]
ca = '{source.client.ca.cert}'
[sasl]
mechanism = 'OAUTHBEARER'
token_url = '{source.provider.url}/token'
token_ca = '{source.client.ca.cert}'
username = 'mirror'
password = '{CLIENT_SECRET}'
"""
        mirror, topic = start_mirror(source, site, file)
        mirror.run("promote", "--all")
        assert "read-only" in source.cli.error("produce", topic, stdin="late\n")
