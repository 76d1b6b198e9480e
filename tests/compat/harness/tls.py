"""A Tidelog cluster that requires TLS and client certificates, and the settings of its clients."""

import re
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass
from http.client import HTTPResponse
from pathlib import Path

import grpc

from .certificates import Certificates, Identity
from .clusters import Tidelog
from .processes import TIMEOUT_S


@dataclass(frozen=True)
class ClientTls:
    """The CA that a client trusts, its own certificate, and the broker's name that it expects."""

    ca: Identity
    identity: Identity | None
    host: str = "127.0.0.1"

    def rdkafka(self) -> dict[str, str]:
        config = {
            "security.protocol": "ssl",
            "ssl.ca.location": str(self.ca.cert),
            "broker.address.family": "v4",
        }
        if self.identity:
            config["ssl.certificate.location"] = str(self.identity.cert)
            config["ssl.key.location"] = str(self.identity.key)
        return config

    def java(self, folder: Path, *more: str) -> Path:
        """Writes a properties file that uses PEM stores, and returns its path."""
        lines = [
            "security.protocol=SSL",
            "ssl.truststore.type=PEM",
            f"ssl.truststore.location={self.ca.cert}",
        ]
        if self.identity:
            store = folder / "keystore.pem"
            store.write_bytes(self.identity.key.read_bytes() + self.identity.cert.read_bytes())
            lines += ["ssl.keystore.type=PEM", f"ssl.keystore.location={store}"]
        properties = folder / "client.properties"
        properties.write_text("\n".join([*lines, *more, ""]))
        return properties

    def channel(self, address: str) -> grpc.Channel:
        own = (self.identity.key, self.identity.cert) if self.identity else ()
        credentials = grpc.ssl_channel_credentials(*map(Path.read_bytes, (self.ca.cert, *own)))
        options = [("grpc.ssl_target_name_override", self.host), ("grpc.enable_http_proxy", 0)]
        return grpc.secure_channel(address, credentials, options)

    def context(self) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(self.ca.cert)
        if self.identity:
            context.load_cert_chain(self.identity.cert, self.identity.key)
        return context

    def connect(self, address: str, context: ssl.SSLContext | None = None) -> ssl.SSLSocket:
        return (context or self.context()).wrap_socket(connect(address), server_hostname=self.host)


def connect(address: str) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), TIMEOUT_S)


class TlsTidelog(Tidelog):
    """Three brokers with `tls.mode = require` and mutual TLS on all listeners."""

    CLIENT_AUTH = "required"
    # The broker logs at most one rejection per second as a warning, and the others as debug.
    LOG_LEVEL = "debug"

    def __init__(self, folder: Path, binary: Path, front_ends: Sequence[str] = ()) -> None:
        super().__init__(folder, binary, front_ends)
        self.certificates = Certificates(folder)
        self.client = ClientTls(self.certificates.root, self.certificates.client)
        self.client_config = self.client.rdkafka()

    def address(self, listener: str) -> str:
        """Returns the address of a listener of broker 1."""
        return self.listeners[listener][1]

    def _is_healthy(self) -> bool:
        return all(self._is_ready(address) for address in self.listeners["http"].values())

    def _is_ready(self, address: str) -> bool:
        with self.client.connect(address) as connection:
            return http_get(connection, "/readyz")[0] == 200

    def _settings(self, broker: int) -> str:
        lines = [f'log.level = "{self.LOG_LEVEL}"']
        for listener in self.listeners:
            is_internal = listener == "internal"
            own = self.certificates.broker(broker) if is_internal else self.certificates.server
            keys = {"mode": "require", "cert": own.cert, "key": own.key}
            keys["client_ca"] = self.certificates.root.cert
            if not is_internal:
                keys["client_auth"] = self.CLIENT_AUTH
            lines += [f'listener.{listener}.tls.{key} = "{value}"' for key, value in keys.items()]
        return super()._settings(broker) + "\n".join([*lines, ""])


def http_get(connection: socket.socket, path: str) -> tuple[int, str]:
    """Returns the status and the body."""
    connection.sendall(f"GET {path} HTTP/1.1\r\nhost: 127.0.0.1\r\n\r\n".encode())
    with HTTPResponse(connection) as response:
        response.begin()
        return response.status, response.read().decode()


class Rejections:
    """The connections that broker 1 rejects from now on, according to its log."""

    def __init__(self, cluster: TlsTidelog) -> None:
        self._broker = cluster.brokers[1]
        self._start = len(self._broker.stderr())

    def wait_for(self, listener: str, cause: str) -> None:
        """`cause` is a regular expression."""
        line = re.compile(f'rejected a connection.*listener="?{listener}.*({cause})')
        self._broker.wait_until(
            lambda: line.search(self._broker.stderr(), self._start), f"the log line {line.pattern}"
        )
