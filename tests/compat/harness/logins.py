"""A client's credentials, in the settings of each client."""

import base64
import time
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from .oidc import CLIENT_SECRET
from .tls import ClientTls

_JAAS = "org.apache.kafka.common.security"


@dataclass(frozen=True)
class Login:
    """Without a SASL mechanism, the client presents only the certificate in `tls`, if any."""

    principal: str
    tls: ClientTls
    mechanism: str | None = None
    user: str = ""
    secret: str = ""
    # With OAUTHBEARER, Kafka clients get their tokens here instead of sending `secret`.
    token_url: str | None = None

    def mistyped(self) -> Self:
        """Changes a character of the secret, but not the last: in a JWT, it has unused bits."""
        start, middle, end = self.secret[:-9], self.secret[-9], self.secret[-8:]
        return replace(self, secret=start + ("1" if middle == "0" else "0") + end, token_url=None)

    def rdkafka(self) -> dict[str, Any]:
        config: dict[str, Any] = self.tls.rdkafka()
        if not self.mechanism:
            return config
        config |= {"security.protocol": "sasl_ssl", "sasl.mechanism": self.mechanism}
        if self.mechanism != "OAUTHBEARER":
            return config | {"sasl.username": self.user, "sasl.password": self.secret}
        if not self.token_url:
            return config | {"oauth_cb": lambda _: (self.secret, time.time() + 3600)}
        return config | {
            "sasl.oauthbearer.method": "oidc",
            "sasl.oauthbearer.client.id": self.user,
            "sasl.oauthbearer.client.secret": CLIENT_SECRET,
            "sasl.oauthbearer.token.endpoint.url": self.token_url,
            "https.ca.location": str(self.tls.ca.cert),
        }

    def java(self, folder: Path, *more: str) -> Path:
        """Writes a properties file, and returns its path."""
        if not self.mechanism:
            return self.tls.java(folder, *more)
        lines = ["security.protocol=SASL_SSL", f"sasl.mechanism={self.mechanism}"]
        module = "plain.Plain" if self.mechanism == "PLAIN" else "scram.Scram"
        options = {"username": self.user, "password": self.secret}
        if self.token_url:
            module = "oauthbearer.OAuthBearer"
            options = {
                "clientId": self.user,
                "clientSecret": CLIENT_SECRET,
                "ssl.truststore.type": "PEM",
                "ssl.truststore.location": str(self.tls.ca.cert),
            }
            lines += [
                f"sasl.oauthbearer.token.endpoint.url={self.token_url}",
                f"sasl.login.callback.handler.class={_JAAS}.{module}LoginCallbackHandler",
            ]
        elif self.mechanism == "OAUTHBEARER":
            module, options = "oauthbearer.OAuthBearer", {"token": self.secret}
            lines.append("sasl.login.callback.handler.class=FixedToken")
        quoted = " ".join(f'{name}="{value}"' for name, value in options.items())
        lines.append(f"sasl.jaas.config={_JAAS}.{module}LoginModule required {quoted};")
        return self.tls.java(folder, *lines, *more)

    def headers(self) -> dict[str, str]:
        """For gRPC and HTTP: `Bearer` in place of OAUTHBEARER, and `Basic` for the others."""
        if not self.mechanism:
            return {}
        if self.mechanism == "OAUTHBEARER":
            return {"authorization": f"Bearer {self.secret}"}
        pair = base64.b64encode(f"{self.user}:{self.secret}".encode()).decode()
        return {"authorization": f"Basic {pair}"}
