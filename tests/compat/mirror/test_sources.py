"""A source that is unreachable, misconfigured or malformed gets an error that names the cause."""

import socket
import struct
from threading import Thread

import pytest
from harness.processes import TIMEOUT_S, free_port
from kafka.protocol.metadata import ApiVersionsResponse
from kafka.protocol.sasl import SaslAuthenticateResponse, SaslHandshakeResponse

from .sites import Site

pytestmark = pytest.mark.tidelog_only


def refusal(site, text, *flags):
    message = site.add_source(text).error("create", *(flags or ["--topics", ".*"]))
    assert site.cli.query("mirror", "status") == []
    assert "s3cret" not in message
    return message


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "missing field `bootstrap`"),
        ("bootstrap = []", "at least one address"),
        ("bootstrap = ['localhost']", "host:port"),
        ("bootstrap = ['{closed}']", "Connection refused"),
        ("bootstrap = ['{own}']", "this cluster itself"),
        ("bootstrap = ['{http}']", "check that it is a Kafka listener"),
        ("bootstrap = ['{grpc}']", "check that it is a Kafka listener"),
        ("bootstrap = ['{own}']\n[tls]", "TLS"),
        ("bootstrap = ['{own}']\n[tls]\nca = 'missing.pem'", "missing.pem"),
        ("bootstrap = ['{own}']\n[ssl]", "line 2: unknown field `ssl`"),
        ("bootstrap = ['{own}']\n[sasl]\npassword = s3cret", "line 3"),
        ("bootstrap = ['{own}']\n[sasl]\nmechanism = 'GSSAPI'", "SCRAM-SHA-512"),
    ],
)
def test_a_mistake_in_the_file_is_named(site, text, cause):
    addresses = {
        "own": site.addresses[1],
        "http": site.listeners["http"][1],
        "grpc": site.listeners["client"][1],
    }
    assert cause in refusal(site, text.format(closed=f"127.0.0.1:{free_port()}", **addresses))


LOGIN = "username = 'u'\npassword = 's3cret'\n"


@pytest.mark.parametrize(
    "text",
    [
        "bootstrap = ['{far}']\n[sasl]\nmechanism = 'PLAIN'\n{login}",
        "bootstrap = ['{far}']\n[sasl]\nmechanism = 'OAUTHBEARER'\ntoken_file = 'mirror.jwt'",
        "bootstrap = ['{own}']\n[sasl]\nmechanism = 'OAUTHBEARER'\n{login}token_url = 'http://{far}'",
        "bootstrap = ['{own}']\n[sasl]\nmechanism = 'SCRAM-SHA-256'\n{login}[tidelog]\nbootstrap = ['{far}']",
    ],
)
def test_a_secret_is_not_sent_in_plaintext(site, text):
    (site.folder / "mirror.jwt").write_text("s3cret\n")
    with socket.create_server(("127.0.0.1", 0)) as server:
        # This address leads to the server, but is not a loopback address.
        far = f"0.0.0.0:{server.getsockname()[1]}"
        message = refusal(site, text.format(far=far, own=site.addresses[1], login=LOGIN))
        assert f"refusing to send a token or password to {far} in plaintext" in message
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


def test_a_registrys_password_is_not_sent_in_plaintext(site, tmp_path, pytestconfig):
    with Site(tmp_path, pytestconfig.getoption("binary"), ["registry"], size=1) as source:
        far = source.listeners["registry"][1].replace("127.0.0.1", "0.0.0.0")
        file = f"bootstrap = ['{source.addresses[1]}']\n[registry]\nurl = 'http://{far}'\n{LOGIN}"
        message = refusal(site, file, "--topics", ".*", "--schemas")
        assert f"{far} in plaintext: use https:// in registry.url" in message


def test_a_mistake_in_the_command_is_named(site):
    create = lambda name: site.cli.error("mirror", "create", name, "--topics", ".*")
    assert "absent.toml" in create("absent")
    assert "letters, digits" in create("../broker1")
    assert "not a regular expression" in refusal(site, "", "--topics", "(")
    assert "security.authorization" in refusal(site, "", "--topics", ".*", "--acls")


@pytest.mark.parametrize(
    ("response", "cause"),
    [
        (struct.pack(">i", 2**31 - 1), "above 32 MiB"),
        (struct.pack(">iihi", 10, 1, 0, 2**31 - 1), "malformed ApiVersions response"),
        (struct.pack(">iihi", 12_000_010, 1, 0, 2_000_000) + bytes(12_000_000), "array elements"),
        (struct.pack(">iihi", 10, 7, 0, 0), "another request"),
        (struct.pack(">iihi", 10, 1, 0, 0), "no version of Metadata"),
        (struct.pack(">ii", 10, 1), "closed the connection"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_a_malformed_response_is_refused(site, response, cause):
    def respond():
        with server.accept()[0] as connection:
            connection.recv(1024)
            connection.sendall(response)

    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(TIMEOUT_S)
        Thread(target=respond).start()
        assert cause in refusal(site, f"bootstrap = ['127.0.0.1:{server.getsockname()[1]}']")


def test_oauthbearer_sends_its_extensions_and_reports_the_refusal(site):
    """Apache Kafka ignores extensions, so a mock broker checks the message of RFC 7628."""
    requests = []
    responses = [
        ApiVersionsResponse[0](api_keys=[(17, 1, 1), (36, 1, 1)]),
        SaslHandshakeResponse[1](mechanisms=["OAUTHBEARER"]),
        SaslAuthenticateResponse[1](error_code=58, error_message="unknown pool", auth_bytes=b""),
    ]

    def respond():
        with server.accept()[0] as connection, connection.makefile("rb") as frames:
            for response in responses:
                requests.append(frames.read(int.from_bytes(frames.read(4))))
                response.with_header(correlation_id=int.from_bytes(requests[-1][4:8]))
                connection.sendall(response.encode(header=True, framed=True))

    (site.folder / "mirror.jwt").write_text("s3cret\n")
    with socket.create_server(("127.0.0.1", 0)) as server:
        server.settimeout(TIMEOUT_S)
        Thread(target=respond).start()
        file = f"""bootstrap = ['127.0.0.1:{server.getsockname()[1]}']
[sasl]
mechanism = 'OAUTHBEARER'
token_file = 'mirror.jwt'
extensions = {{ cluster = 'lkc-1', pool = 'p' }}
"""
        assert "unknown pool" in refusal(site, file)
    assert requests[-1].endswith(b"n,,\x01auth=Bearer s3cret\x01cluster=lkc-1\x01pool=p\x01\x01")
