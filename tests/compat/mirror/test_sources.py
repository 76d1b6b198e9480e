"""A source that is unreachable, misconfigured or malformed gets an error that names the cause."""

import socket
import struct
from threading import Thread

import pytest
from harness.processes import TIMEOUT_S, free_port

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
