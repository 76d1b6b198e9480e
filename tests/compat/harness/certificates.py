"""RSA certificates from the `cryptography` package, which shares no code with the broker."""

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import rsa
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
from cryptography.x509.oid import ExtendedKeyUsageOID

SERVER_AUTH, CLIENT_AUTH = ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH

CA_USAGE = x509.KeyUsage(
    digital_signature=True,
    content_commitment=False,
    key_encipherment=False,
    data_encipherment=False,
    key_agreement=False,
    key_cert_sign=True,
    crl_sign=True,
    encipher_only=False,
    decipher_only=False,
)


@dataclass(frozen=True)
class Identity:
    """A certificate and its key. The file `cert` also holds the intermediate CAs."""

    cert: Path
    key: Path
    private_key: rsa.RSAPrivateKey
    certificate: x509.Certificate


class Certificates:
    """Writes the PEM files of one cluster and its clients.

    root ─┬─ intermediate ─── server, broker(ID)
          └─ client, expired_client, named_client(NAME)
    other_root ─── other_client
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        ca = x509.BasicConstraints(ca=True, path_length=None)
        client = x509.ExtendedKeyUsage([CLIENT_AUTH])
        self.root = self._issue("root", None, ca)
        # It expires before the certificates that it signs.
        self.intermediate = self._issue("intermediate", self.root, ca, days_left=23)
        self.server = self._issue(
            "server",
            self.intermediate,
            x509.ExtendedKeyUsage([SERVER_AUTH]),
            x509.SubjectAlternativeName([x509.IPAddress(ip_address("127.0.0.1"))]),
            # The listeners read PKCS #1, and the connections between brokers PKCS #8.
            key_format=PrivateFormat.TraditionalOpenSSL,
        )
        self.client = self._issue("client", self.root, client)
        self.expired_client = self._issue("expired-client", self.root, client, days_left=-1)
        self.other_root = self._issue("other-root", None, ca)
        self.other_client = self._issue("other-client", self.other_root, client)

    def broker(self, broker: int) -> Identity:
        """Issues a certificate for the internal listener."""
        name = x509.UniformResourceIdentifier(f"tidelog://compat/broker/{broker}")
        return self._issue(
            f"broker{broker}",
            self.intermediate,
            x509.ExtendedKeyUsage([SERVER_AUTH, CLIENT_AUTH]),
            x509.SubjectAlternativeName([name]),
        )

    def named_client(self, name: str) -> Identity:
        """Issues a client certificate with the subject `CN=name`."""
        return self._issue(name, self.root, x509.ExtendedKeyUsage([CLIENT_AUTH]))

    def _issue(
        self,
        name: str,
        issuer: Identity | None,
        *extensions: x509.ExtensionType,
        days_left: int = 30,
        key_format: PrivateFormat = PrivateFormat.PKCS8,
    ) -> Identity:
        """Without an issuer, the certificate is self-signed."""
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        subject = x509.Name.from_rfc4514_string(f"CN={name}")
        now = datetime.now(UTC)
        builder = x509.CertificateBuilder(
            issuer_name=issuer.certificate.subject if issuer else subject,
            subject_name=subject,
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - timedelta(days=2),
            not_valid_after=now + timedelta(days=days_left),
        )
        signer = issuer.private_key if issuer else key
        # Python's default context rejects a chain without key identifiers, or a CA without a key usage.
        extensions += (
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key()),
        )
        if any(isinstance(extension, x509.BasicConstraints) for extension in extensions):
            extensions += (CA_USAGE,)
        for extension in extensions:
            builder = builder.add_extension(extension, isinstance(extension, x509.BasicConstraints))
        certificate = builder.sign(signer, SHA256())

        chain = certificate.public_bytes(Encoding.PEM)
        if issuer and issuer.certificate.issuer != issuer.certificate.subject:
            chain += issuer.cert.read_bytes()
        cert_file, key_file = self._folder / f"{name}.crt", self._folder / f"{name}.key"
        cert_file.write_bytes(chain)
        key_file.touch(0o600)
        key_file.write_bytes(key.private_bytes(Encoding.PEM, key_format, NoEncryption()))
        return Identity(cert_file, key_file, key, certificate)
