"""How requests reach a store, what they carry, and which responses a broker trusts.

`tidelog doctor` makes each kind of request with the broker's client, so most tests need no cluster.
"""

import base64
import hashlib
import json
import os

import pytest
from harness.certificates import Certificates
from harness.processes import free_port, run, wait_until
from harness.records import numbered

from .gateway import Gateway
from .hops import PASSWORD, Tinyproxy, https
from .stores import BUCKET, SECRET, SERVERS, Azurite, Server

pytestmark = pytest.mark.tidelog_only
every_cloud = pytest.mark.parametrize("gateway", ["s3", "az", "gs"], indirect=True)

WORKS = "wrote, listed, read and deleted"
ROLE = {"AccessKeyId": "issued", "SecretAccessKey": SECRET, "Expiration": "2100-01-01T00:00:00Z"}
TOKEN = {"Token": "a", "access_token": "issued", "expires_in": 3600, "expires_on": "4102444800"}


@pytest.fixture(autouse=True)
def export(monkeypatch):
    """Removes the machine's cloud settings, and returns a function that sets variables."""
    prefixes = ("AWS_", "AZURE_", "GOOGLE_", "GCE_", "IDENTITY_", "SERVICE_ACCOUNT")
    kept = ("AWS_EC2_METADATA_DISABLED", "AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE")
    for name in list(os.environ):
        if name.startswith(prefixes) and name not in kept:
            monkeypatch.delenv(name)

    def export(**variables):
        for name, value in variables.items():
            monkeypatch.setenv(name, str(value))

    return export


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    return Certificates(tmp_path_factory.mktemp("certificates"))


@pytest.fixture(scope="module", params=SERVERS)
def server(new_store, request):
    with new_store(request.param) as store:
        yield store


@pytest.fixture
def gateway(tmp_path, request):
    with Gateway(tmp_path, getattr(request, "param", "s3")) as started:
        yield started


@pytest.fixture
def proxy(tmp_path, installed):
    with Tinyproxy(tmp_path, installed) as started:
        started.wait_until(lambda: started.saw("Accepting connections"), "the proxy")
        yield started


@pytest.fixture
def identity(tmp_path, export):
    """Replaces the identity services of all three clouds."""
    with Gateway(tmp_path) as mock:
        mock.rule = lambda request: (
            200,
            "role" if request.path.endswith(("api/token", "/")) else json.dumps(ROLE | TOKEN),
        )
        export(
            AWS_METADATA_ENDPOINT=mock.endpoint,
            AWS_ENDPOINT_URL_STS=mock.endpoint,
            AZURE_AUTHORITY_HOST=mock.endpoint,
            AZURE_MSI_ENDPOINT=f"{mock.endpoint}/msi",
            IDENTITY_ENDPOINT=f"{mock.endpoint}/msi",
            GCE_METADATA_HOST=f"127.0.0.1:{mock.server_port}",
            GCE_METADATA_IP=f"127.0.0.1:{mock.server_port}",
            HOME=tmp_path,
        )
        yield mock


@pytest.fixture
def probe(pytestconfig, tmp_path):
    """Runs a command with the store's settings and further `remote` keys, and returns its output."""

    def probe(store, command="doctor", **keys):
        keys = {
            "url": store.url,
            "endpoint": store.endpoint,
            "credentials": store.credentials,
        } | keys
        binds = {name: f"127.0.0.1:{free_port()}" for name in ("client", "internal", "http")}
        lines = [
            "broker_id = 1",
            f'data_dir = "{tmp_path}/data"',
            f'initial_brokers = ["1@{binds["internal"]}"]',
            *(f'listener.{name}.bind = "{address}"' for name, address in binds.items()),
            *(f'remote.{key} = "{value}"' for key, value in keys.items() if value),
        ]
        config = tmp_path / "broker.toml"
        config.write_text("\n".join(lines))
        done = run([pytestconfig.getoption("binary"), *command.split(), "-c", config], check=False)
        output = " ".join((done.stdout + done.stderr).split())
        assert PASSWORD not in output
        assert "panicked" not in output
        return output

    return probe


def back_up_and_restore(new_site, store):
    with new_site(store, size=1) as site:
        topic = site.evicted_topic()
        assert site.cli.consume(topic) == numbered(500)
    with new_site(store, size=1) as restored:
        restored.cli.run("cluster", "restore", "-y")
        assert restored.cli.consume(topic) == numbered(500)


@pytest.mark.slow
def test_a_restore_over_https_with_keys_from_the_environment(
    server, certificates, new_site, export, probe
):
    with https(server.port, certificates.server) as address:
        assert (
            "certificate"
            in probe(server, endpoint=address + server.path).partition("cannot connect")[2]
        )
        export(
            TIDELOG_REMOTE_ENDPOINT=address + server.path,
            TIDELOG_REMOTE_CA=certificates.root.cert,
            TIDELOG_REMOTE_CREDENTIALS="environment",
            **server.variables(SECRET),
        )
        back_up_and_restore(new_site, server)


@pytest.mark.slow
def test_a_proxy_forwards_http_and_tunnels_https(server, certificates, proxy, probe):
    # SeaweedFS can delay writes for 15 s after it starts.
    wait_until(lambda: WORKS in probe(server), "the first upload")
    assert WORKS in probe(server, proxy=proxy.url)
    assert proxy.saw(f"PUT {server.endpoint}")
    with https(server.port, certificates.server) as address:
        keys = {"endpoint": address + server.path, "ca": certificates.root.cert}
        assert WORKS in probe(server, proxy=proxy.url, **keys)
        assert proxy.saw(address.replace("https://", "CONNECT "))


def test_only_the_proxy_sees_its_password(gateway, certificates, proxy, probe):
    with https(gateway.server_port, certificates.server) as address:
        keys = {"endpoint": address, "ca": certificates.root.cert}
        assert WORKS in probe(gateway, proxy=proxy.url, **keys)
        assert "through the proxy" in probe(gateway, proxy=proxy.url.replace("ann", "bob"), **keys)
    assert not any("Proxy-Authorization" in request.headers for request in gateway.requests)
    assert "http://***@127.0.0.1" in probe(gateway, "server --print-config", proxy=proxy.url)
    assert "HOST:PORT" in probe(gateway, "server --print-config", proxy=f"{proxy.url}x")


def test_a_proxys_login_needs_tls_beyond_loopback(gateway, certificates, proxy, probe):
    # This address leads to the proxy, but is not a loopback address.
    far = proxy.url.replace("127.0.0.1", "0.0.0.0")
    assert "remote.proxy in plaintext" in probe(gateway, proxy=far)
    assert not gateway.requests
    with (
        https(int(proxy.url.rpartition(":")[2]), certificates.server) as secure,
        https(gateway.server_port, certificates.server) as store,
    ):
        url = secure.replace("//", f"//ann:{PASSWORD}@")
        assert "certificate" in probe(gateway, proxy=url).partition("through the proxy")[2]
        for endpoint in (gateway.endpoint, store):
            assert WORKS in probe(gateway, proxy=url, ca=certificates.root.cert, endpoint=endpoint)
        assert proxy.saw(store.replace("https://", "CONNECT "))


@pytest.mark.parametrize("gateway", ["az"], indirect=True)
def test_only_signatures_reach_the_store_in_plaintext(gateway, probe):
    # This address leads to the gateway, but is not a loopback address.
    far = gateway.endpoint.replace("127.0.0.1", "0.0.0.0")
    assert WORKS in probe(gateway, endpoint=far)
    gateway.requests.clear()
    token = f"AZURE_STORAGE_SAS_TOKEN=sv=1&sig={PASSWORD}"
    gateway.credentials.write_text(f"AZURE_STORAGE_ACCOUNT_NAME=shop\n{token}")
    assert "in plaintext: use https:// in remote.endpoint" in probe(gateway, endpoint=far)
    assert not gateway.requests
    assert WORKS in probe(gateway)


def test_proxy_variables_are_ignored(gateway, export, probe):
    names = ("http_proxy", "HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")
    export(no_proxy="", NO_PROXY="", **dict.fromkeys(names, gateway.endpoint))
    assert WORKS in probe(gateway)
    assert all(request.path.startswith("/") for request in gateway.requests)


@every_cloud
@pytest.mark.slow
def test_a_restore_follows_the_pages_of_each_listing(gateway, new_site):
    back_up_and_restore(new_site, gateway)
    assert any(
        request.query.keys() & {"continuation-token", "marker"} for request in gateway.requests
    )


@every_cloud
def test_requests_have_a_user_agent_and_uploads_a_checksum(gateway, probe):
    assert WORKS in probe(gateway)
    is_s3 = gateway.scheme == "s3"
    header, digest = ("x-amz-checksum-sha256", "sha256") if is_s3 else ("Content-MD5", "md5")
    for upload in gateway.uploads():
        checksum = base64.b64encode(hashlib.new(digest, upload.body).digest())
        assert upload.headers[header] == checksum.decode()
    assert all(request.headers["User-Agent"].startswith("tidelog/") for request in gateway.requests)


@every_cloud
@pytest.mark.parametrize("is_same", [True, False])
def test_a_refused_retry_succeeds_if_the_same_bytes_arrived(gateway, probe, is_same):
    def write_once(request):
        if request.action != "write":
            return None
        if request.key in gateway.objects:
            return 409 if gateway.scheme == "az" else 403, "<Error><Code>Locked</Code></Error>"
        gateway.objects[request.key] = request.body if is_same else b"x" * len(request.body)
        return 504, ""

    gateway.rule = write_once
    assert (WORKS if is_same else "cannot write to the object store") in probe(gateway)


@every_cloud
def test_an_incomplete_listing_is_an_outage(gateway, probe):
    for page in (
        "<html><body>Maintenance</body></html>",
        "",
        gateway.page().rpartition("</")[0],
        "<ListBucketResult><IsTruncated>true</IsTruncated></ListBucketResult>",
        gateway.page(token="again"),
    ):
        gateway.rule = lambda request, page=page: request.action == "list" and (200, page)
        assert "cannot list the object store" in probe(gateway), page


@every_cloud
@pytest.mark.parametrize("action", ["write", "list", "read", "delete"])
def test_a_gateways_page_is_an_outage(gateway, probe, action):
    for page in ((404, "page not found"), (404, ""), (200, "<html>Maintenance</html>")):
        gateway.rule = lambda request, page=page: request.action == action and page
        output = probe(gateway)
        assert f"cannot {action} " in output, page
        assert "the bucket does not exist" not in output


@every_cloud
def test_the_stores_own_404_is_a_missing_object(gateway, probe):
    gateway.rule = lambda request: request.action == "delete" and request.missing()
    assert WORKS in probe(gateway)
    gateway.rule = lambda request: request.action == "read" and request.missing()
    assert "is missing" in probe(gateway)


def test_only_uploads_name_the_kms_key(gateway, probe):
    assert WORKS in probe(gateway, kms_key="alias/backup")
    header = "x-amz-server-side-encryption"
    for request in gateway.requests:
        sent = request.headers[header], request.headers[f"{header}-aws-kms-key-id"]
        assert sent == (("aws:kms", "alias/backup") if request.action == "write" else (None, None))


def test_the_bucket_can_be_in_the_host_name(gateway, probe):
    host = f"localhost:{gateway.server_port}"
    # The gateway is also the proxy, so the name is never resolved.
    assert WORKS in probe(
        gateway, endpoint=f"http://{host}", virtual_host=True, proxy=gateway.endpoint
    )
    assert gateway.uploads()[0].path.startswith(f"http://{BUCKET}.{host}/prod/")
    assert "a host name" in probe(gateway, virtual_host=True, proxy=gateway.endpoint)


def test_the_environment_supplies_what_the_config_omits(gateway, export, probe):
    export(AWS_REGION="eu-west-3", AWS_ENDPOINT_URL=gateway.endpoint, **Server.variables(SECRET))
    for keys, region in (
        ({}, "us-east-1"),
        ({"credentials": "environment", "region": "eu-north-1"}, "eu-north-1"),
        ({"credentials": "environment"}, "eu-west-3"),
    ):
        assert WORKS in probe(gateway, **keys)
        assert f"/{region}/s3/" in gateway.uploads()[-1].headers["Authorization"]
    # If the variable were ignored, the proxy would keep the requests from reaching AWS.
    keys = {"credentials": "environment", "proxy": gateway.endpoint}
    assert WORKS in probe(gateway, endpoint=None, **keys)
    export(AWS_ENDPOINT_URL="no address")
    assert WORKS in probe(gateway, **keys)
    assert "AWS_ENDPOINT_URL must" in probe(gateway, endpoint=None, **keys)


@every_cloud
def test_instance_ignores_static_keys_and_asks_for_metadata_directly(
    gateway, identity, export, probe
):
    export(**Server.variables(SECRET), **Azurite.variables(SECRET))
    export(GOOGLE_SERVICE_ACCOUNT=gateway.credentials)
    for proxy in (None, gateway.endpoint):
        identity.requests.clear()
        assert WORKS in probe(gateway, credentials="instance", proxy=proxy)
        assert identity.requests
        assert all("issued" in request.headers["Authorization"] for request in gateway.requests)


@pytest.mark.parametrize("roots", [("root", "other_root"), ("other_root", "root")])
def test_sts_trusts_both_sets_of_roots_and_uses_the_proxy(
    gateway, identity, certificates, proxy, export, probe, tmp_path, roots
):
    system, ca = (getattr(certificates, name).cert for name in roots)
    body = "".join(
        f"<{key}>{value}</{key}>" for key, value in (ROLE | {"SessionToken": "a"}).items()
    )
    for tag in ("Credentials", "AssumeRoleWithWebIdentityResult", "Response"):
        body = f"<{tag}>{body}</{tag}>"
    identity.rule = lambda _: (200, body)
    (tmp_path / "token").write_text("dummy")
    with https(identity.server_port, certificates.server) as address:
        export(
            AWS_ENDPOINT_URL_STS=address,
            AWS_ROLE_ARN="dummy",
            AWS_WEB_IDENTITY_TOKEN_FILE=tmp_path / "token",
            SSL_CERT_FILE=system,
        )
        assert WORKS in probe(gateway, credentials="instance", ca=ca)
        assert WORKS in probe(gateway, credentials="instance", ca=ca, proxy=proxy.url)
        assert proxy.saw(address.replace("https://", "CONNECT "))
