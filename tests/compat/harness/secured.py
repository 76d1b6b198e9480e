"""A Tidelog cluster that enforces ACLs, and its administrator."""

import hashlib
import secrets
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from .grpcio import Grpc
from .logins import Login
from .oidc import AUDIENCE, Provider
from .rdkafka import unique
from .tls import ClientTls, TlsTidelog

SCRAM = ("SCRAM-SHA-256", "SCRAM-SHA-512")
# A SASL mechanism and the kind of secret, or a certificate.
METHODS = (
    *SCRAM,
    "PLAIN password",
    "PLAIN token",
    "PLAIN jwt",
    "OAUTHBEARER token",
    "OAUTHBEARER jwt",
    "certificate",
)
# Over gRPC and HTTP, PLAIN stands for Basic and OAUTHBEARER for Bearer.
HTTP_METHODS = tuple(method for method in METHODS if method not in SCRAM)


def acl(principal: str, operation: str, resource: str, name: str, **more: str) -> dict[str, str]:
    """Returns the fields of an `Acl` message. `more` may set `pattern` and `permission`."""
    return {
        "principal": principal,
        "resource_type": f"ACL_RESOURCE_TYPE_{resource.upper()}",
        "name": name,
        "pattern_type": f"ACL_PATTERN_TYPE_{more.get('pattern', 'literal').upper()}",
        "host": more.get("host", "*"),
        "operation": f"ACL_OPERATION_{operation.upper()}",
        "permission": f"ACL_PERMISSION_{more.get('permission', 'allow').upper()}",
    }


class SecuredTidelog(TlsTidelog):
    """Three brokers that accept every kind of credential. `client_config` is the administrator's.

    Start `provider` first: the brokers fetch its keys.
    """

    CLIENT_AUTH = "optional"
    LOG_LEVEL = "info"

    def __init__(self, folder: Path, binary: Path, front_ends: Sequence[str] = ()) -> None:
        super().__init__(folder, binary, front_ends)
        self.provider = Provider(self.certificates.server)
        self.client = ClientTls(self.certificates.root, None)
        self.anonymous = Login("User:ANONYMOUS", self.client)
        token = f"tl_{secrets.token_hex(8)}_{secrets.token_hex(32)}"
        self.admin = Login("User:admin", self.client, "PLAIN", "admin", token)
        self.client_config = self.admin.rdkafka()

    def grpc(self, login: Login, broker: int = 1) -> Grpc:
        return Grpc(self.listeners["client"][broker], login)

    def security(self, method: str, **fields: object) -> Any:
        """Calls SecurityService as the administrator."""
        with self.grpc(self.admin) as admin:
            return admin.security(method, **fields)

    def new_login(self, method: str) -> Login:
        """Creates a principal without ACLs. `method` is one of `METHODS`."""
        name = unique("user")
        if method == "certificate":
            identity = self.certificates.named_client(name)
            return Login(f"User:CN={name}", replace(self.client, identity=identity))
        mechanism, _, kind = method.partition(" ")
        if kind == "jwt":
            login = replace(self.jwt_login(name, self.provider.token(name)), mechanism=mechanism)
            url = f"{self.provider.url}/token" if mechanism == "OAUTHBEARER" else None
            return replace(login, token_url=url)
        if kind == "token":
            self.security("CreateUser", name=name)
            secret = self.security("CreateToken", user=name).secret
        else:
            secret = secrets.token_urlsafe()
            self.security("CreateUser", name=name, password=secret)
        return Login(f"User:{name}", self.client, mechanism, name, secret)

    def jwt_login(self, subject: str, token: str) -> Login:
        return Login(f"User:oidc:{subject}", self.client, "OAUTHBEARER", subject, token)

    def allow(self, principal: str, topic: str, group: str) -> None:
        """Grants exactly what producing, and consuming in a group, need."""
        rights = [("write", "topic", topic), ("read", "topic", topic), ("read", "group", group)]
        self.security("CreateAcls", acls=[acl(principal, *right) for right in rights])

    def _settings(self, broker: int) -> str:
        return f"""{super()._settings(broker)}\
security.authorization = "enforce"
security.admin_token_sha256 = ["{hashlib.sha256(self.admin.secret.encode()).hexdigest()}"]
security.oidc.issuer = "{self.provider.url}"
security.oidc.audience = "{AUDIENCE}"
security.oidc.jwks = "{self.provider.url}/jwks"
security.oidc.jwks_ca = "{self.certificates.root.cert}"
security.oidc.groups_claim = "groups"
"""
