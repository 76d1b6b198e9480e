"""An OIDC provider on loopback. PyJWT signs its tokens and encodes its keys."""

import base64
import json
import ssl
import threading
import time
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Literal, Self

import jwt
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from .certificates import Identity
from .processes import TIMEOUT_S
from .rdkafka import unique

ALGORITHMS = ("RS256", "PS256", "ES256", "EdDSA")
AUDIENCE = "tidelog"
CLIENT_SECRET = "client-secret"
DISCOVERY_PATH = "/.well-known/openid-configuration"


@dataclass(frozen=True)
class SigningKey:
    id: str
    algorithm: str
    private_key: Any

    @classmethod
    def generate(cls, algorithm: str = "ES256") -> Self:
        if algorithm == "ES256":
            key = ec.generate_private_key(ec.SECP256R1())
        elif algorithm == "EdDSA":
            key = ed25519.Ed25519PrivateKey.generate()
        else:
            key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        return cls(unique("key"), algorithm, key)

    def jwk(self) -> dict[str, Any]:
        codec = jwt.get_algorithm_by_name(self.algorithm)
        public = codec.to_jwk(self.private_key.public_key(), as_dict=True)
        return {**public, "kid": self.id, "alg": self.algorithm, "use": "sig"}


class Provider:
    """Serves its key set at `/jwks` and the client credentials grant at `/token`, over HTTPS.

    Like the API server of Kubernetes, it serves its discovery document and its keys only to a
    client that accepts their media types.
    """

    def __init__(self, identity: Identity) -> None:
        self.keys = {algorithm: SigningKey.generate(algorithm) for algorithm in ALGORITHMS}
        # A test may withdraw this key, because no other test signs with it.
        self.old_key = SigningKey.generate()
        self.published = [*self.keys.values(), self.old_key]
        self.outage: Literal["error", "silence"] | None = None
        self.key_requests = 0
        # The lifetime of the tokens that `/token` issues to a client id, if it is not the default.
        self.lifetimes_s: dict[str, int] = {}
        self._stopping = threading.Event()

        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(identity.cert, identity.key)
        self._server = ThreadingHTTPServer(("127.0.0.1", 0), lambda *args: _Handler(self, *args))
        self._server.socket = context.wrap_socket(
            self._server.socket, server_side=True, do_handshake_on_connect=False
        )
        self.url = f"https://127.0.0.1:{self._server.server_port}"
        self.discovery = {"issuer": self.url, "jwks_uri": f"{self.url}/jwks"}
        # The bearer token that a client needs for the discovery document and the keys.
        self.required_token: str | None = None

    def __enter__(self) -> Self:
        threading.Thread(target=self._server.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        self._server.shutdown()
        self._server.server_close()

    def token(
        self, subject: str, key: SigningKey | None = None, lifetime_s: int = 3600, **claims: object
    ) -> str:
        """Returns a JWT. `claims` replace the usual ones."""
        key = key or self.keys["RS256"]
        now = int(time.time())
        usual = {"iss": self.url, "aud": AUDIENCE, "sub": subject, "iat": now}
        payload = {**usual, "exp": now + lifetime_s, **claims}
        return jwt.encode(payload, key.private_key, key.algorithm, {"kid": key.id})

    def key_set(self) -> dict[str, Any] | None:
        """Returns None during an outage."""
        self.key_requests += 1
        if self.outage == "silence":
            self._stopping.wait(TIMEOUT_S)
            return None
        return None if self.outage else {"keys": [key.jwk() for key in self.published]}


class _Handler(BaseHTTPRequestHandler):
    def __init__(self, provider: Provider, *args: Any) -> None:
        self._provider = provider
        super().__init__(*args)

    def do_GET(self) -> None:
        media_types = {DISCOVERY_PATH: "application/json", "/jwks": "application/jwk-set+json"}
        media_type, token = media_types.get(self.path), self._provider.required_token
        if token and self.headers["authorization"] != f"Bearer {token}":
            self.send_error(403)
        elif not media_type:
            self.send_error(404)
        elif media_type not in self.headers.get("accept", media_type):
            self.send_error(406)
        elif self.path == DISCOVERY_PATH:
            self._send_json(self._provider.discovery)
        elif keys := self._provider.key_set():
            self._send_json(keys, media_type)
        else:
            self.send_error(503)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["content-length"]))
        credentials = base64.b64decode(self.headers["authorization"].removeprefix("Basic "))
        client, _, secret = credentials.decode().partition(":")
        if self.path != "/token" or secret != CLIENT_SECRET:
            self.send_error(401)
            return
        lifetime_s = self._provider.lifetimes_s.get(client, 3600)
        token = self._provider.token(client, lifetime_s=lifetime_s)
        self._send_json({"access_token": token, "token_type": "Bearer", "expires_in": lifetime_s})

    def log_message(self, *_: object) -> None:
        pass

    def _send_json(self, document: object, media_type: str = "application/json") -> None:
        body = json.dumps(document).encode()
        self.send_response(200)
        self.send_header("content-type", media_type)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
