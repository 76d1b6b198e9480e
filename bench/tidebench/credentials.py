"""The certificates and the password of a secured cluster. They are alike for every system."""

import secrets
from dataclasses import dataclass
from pathlib import Path

from .processes import run_tool

USER = "load"
WITHIN_S = 20


@dataclass(frozen=True)
class Credentials:
    """A folder with `ca.pem`, `password`, and a key and a certificate for each broker."""

    folder: Path

    @classmethod
    def create(cls, folder: Path, brokers: int) -> Credentials:
        """Writes new files."""
        folder.mkdir()
        credentials = cls(folder)
        credentials.password_file.touch(0o600)
        credentials.password_file.write_text(secrets.token_hex(16))
        ca_key = folder / "ca.key"
        _issue("ca", ca_key, credentials.ca, ["-addext", "keyUsage=critical,keyCertSign"])
        for broker in range(1, brokers + 1):
            extensions = [
                "basicConstraints=critical,CA:FALSE",
                "extendedKeyUsage=serverAuth,clientAuth",
                f"subjectAltName=IP:127.0.0.1,URI:tidelog://bench/broker/{broker}",
            ]
            flags: list[object] = ["-CA", credentials.ca, "-CAkey", ca_key]
            flags += [word for extension in extensions for word in ("-addext", extension)]
            key, certificate = folder / f"{broker}.key", folder / f"{broker}.crt"
            _issue(f"broker{broker}", key, certificate, flags)
            credentials.identity(broker).touch(0o600)
            credentials.identity(broker).write_text(key.read_text() + certificate.read_text())
        return credentials

    @property
    def ca(self) -> Path:
        """The certificate that signs those of the brokers."""
        return self.folder / "ca.pem"

    @property
    def password_file(self) -> Path:
        """The password of `USER`."""
        return self.folder / "password"

    def identity(self, broker: int) -> Path:
        """A broker's key, followed by its certificate."""
        return self.folder / f"{broker}.pem"


def _issue(name: str, key: Path, certificate: Path, flags: list[object]) -> None:
    command = ["openssl", "req", "-x509", "-days", 2, "-subj", f"/CN={name}", "-noenc"]
    command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256"]
    run_tool([*command, "-keyout", key, "-out", certificate, *flags], WITHIN_S)
