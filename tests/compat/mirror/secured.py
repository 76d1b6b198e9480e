"""Sources and targets that require TLS and SASL, and enforce ACLs."""

import os

from harness.certificates import Certificates
from harness.clusters import Tidelog
from harness.logins import Login
from harness.processes import free_port, run
from harness.secured import SecuredTidelog
from harness.tls import ClientTls

from .sites import Site, Source


class SecuredSite(Site, SecuredTidelog):
    """`cli` is the administrator's, and `flags` are its settings."""

    def __enter__(self):
        token = self.folder / "token"
        token.touch(0o600)
        token.write_text(self.admin.secret)
        self.cli.command = [
            *self.cli.command,
            "--tls-ca",
            self.client.ca.cert,
            "--token-file",
            token,
        ]
        self.flags = self.cli.command[1:]
        self.provider.__enter__()
        return super().__enter__()

    def __exit__(self, *_):
        self.provider.__exit__()
        super().__exit__()


class _OneBroker(Tidelog):
    def __init__(self, folder, binary, front_ends):
        super().__init__(folder, binary, front_ends, size=1)


class SingleSecuredSite(SecuredSite, _OneBroker):
    """One broker, for a test that needs a target of its own."""


class SecuredSource(Source):
    """One broker. The PLAIN password of each of `USERS` is its name followed by `-secret`."""

    USERS = ("admin", "shop", "audit", "oidc:carol")

    def __init__(self, folder, java):
        super().__init__(folder, java, size=1)
        self.certificates = Certificates(folder)
        self.admin = self.login("admin")
        self.client_config = self.admin.rdkafka()

    def login(self, user):
        tls = ClientTls(self.certificates.root, None)
        return Login(f"User:{user}", tls, "PLAIN", user, f"{user}-secret")

    def sasl_file(self, **sasl):
        """A source file with these keys in its last section, `[sasl]`."""
        keys = "".join(f"{key} = '{value}'\n" for key, value in sasl.items())
        return f"{self.source_file()}[tls]\nca = '{self.certificates.root.cert}'\n[sasl]\n{keys}"

    def file_for(self, user):
        return self.sasl_file(mechanism="PLAIN", username=user, password=self.login(user).secret)

    def _overrides(self, broker):
        server = self.certificates.server
        store = self.folder / "server.pem"
        store.write_text(
            run(["openssl", "pkey", "-in", server.key]).stdout + server.cert.read_text()
        )
        module = "org.apache.kafka.common.security"
        users = " ".join(f'"user_{user}"="{self.login(user).secret}"' for user in self.USERS)
        return f"""{super()._overrides(broker)}\
listeners=SASL_SSL://{self.addresses[broker]},CONTROLLER://{self._controllers[broker]},\
PLAINTEXT://127.0.0.1:{free_port()}
listener.security.protocol.map=SASL_SSL:SASL_SSL,CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
ssl.keystore.type=PEM
ssl.keystore.location={store}
sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512
listener.name.sasl_ssl.plain.sasl.jaas.config={module}.plain.PlainLoginModule required {users};
listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config={module}.scram.ScramLoginModule required;
listener.name.sasl_ssl.scram-sha-512.connections.max.reauth.ms=5000
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:admin;User:ANONYMOUS
"""


def shell(folder, binary, block, **env):
    """Runs a block of the manual in `folder`, which also holds the command line's contexts."""
    if not (folder / "tidelog").exists():
        (folder / "tidelog").symlink_to(binary)
    env |= {
        "XDG_CONFIG_HOME": str(folder / "config"),
        "PATH": f"{folder}:{env.get('PATH', folder)}:{os.environ['PATH']}",
    }
    return run(["sh", "-ec", f"cd {folder}\n{block}"], env=env).stdout
