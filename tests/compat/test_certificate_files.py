"""Files as OpenSSL and keytool write them. If an error names a command, that command must help."""

import re
import shlex
from pathlib import Path

import pytest
from harness.processes import run
from harness.single import SingleBroker

pytestmark = pytest.mark.tidelog_only

MANUAL = "docs/security.md"
PASSWORD = "password"
HOST = "-addext subjectAltName=IP:127.0.0.1"
NO_CA = "-addext basicConstraints=CA:FALSE"
P256 = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes"
KEYTOOL = f"keytool -genkeypair -dname CN=b -ext san=ip:127.0.0.1 -storepass {PASSWORD}"


class Files:
    """A folder with `CA.pem`, `CA.key`, and a valid `leaf.pem` with `leaf.key`."""

    def __init__(self, folder: Path, binary: Path) -> None:
        self.folder, self._binary = folder, binary
        self.shell(f"openssl req -x509 {P256} -keyout CA.key -out CA.pem -subj /CN=root")
        self.issue(f"{P256} -keyout leaf.key")

    def shell(self, line: str) -> None:
        run(["sh", "-ec", f"cd {shlex.quote(str(self.folder))}; {line}"])

    def issue(self, key: str) -> None:
        signer = "-CA CA.pem -CAkey CA.key"
        self.shell(f"openssl req -x509 {signer} {key} -out leaf.pem -subj /CN=b {HOST} {NO_CA}")

    def broker(
        self, cert: str = "leaf.pem", key: str = "leaf.key", ca: str = "CA.pem"
    ) -> SingleBroker:
        files = {"cert": cert, "key": key, "client_ca": ca}
        lines = [f'{name} = "{self.folder / file}"' for name, file in files.items()]
        lines = ["[listener.client.tls]", 'mode = "require"', 'client_auth = "optional"', *lines]
        return SingleBroker(self.folder, self._binary, "\n".join(lines))

    def assert_accepted(self, **files: str) -> None:
        checked = self.broker(**files).check()
        assert (checked.returncode, checked.stderr) == (0, "")

    def refusal(self, **files: str) -> str:
        checked = self.broker(**files).check()
        assert checked.returncode == 2
        return checked.stderr

    def follow_advice(self, message: str) -> str:
        """Runs the command in the message, and returns the file that it wrote."""
        command = re.search("`(.*?)`", message)[1].replace("DNS:HOST", "IP:127.0.0.1")
        # A user would type the passwords.
        scripted = re.sub("openssl (pkcs12|pkey)", rf"\g<0> -passin pass:{PASSWORD}", command)
        passwords = f"-srcstorepass {PASSWORD} -deststorepass {PASSWORD}"
        self.shell(scripted.replace("-importkeystore", f"-importkeystore {passwords}"))
        return shlex.split(command)[-1]

    def convert(self, file: str, kind: str) -> str:
        """Runs the manual's command for this kind of file."""
        row = (Path(__file__).parents[2] / MANUAL).read_text().split(f"\n| {kind} |")[1]
        return self.follow_advice(row.replace("FILE", file))


@pytest.fixture
def files(pytestconfig: pytest.Config, tmp_path: Path) -> Files:
    folder = tmp_path / "Ada's files"
    folder.mkdir()
    return Files(folder, pytestconfig.getoption("binary"))


@pytest.mark.parametrize("curve", ["P-256", "P-384"])
def test_a_key_without_its_public_part_is_matched_with_the_certificate(
    files: Files, curve: str
) -> None:
    for name in ("other", "full"):
        files.shell(f"openssl genpkey -algorithm ec -pkeyopt ec_paramgen_curve:{curve} -out {name}")
        files.shell(f"openssl ec -in {name} -no_public -out {name}.sec1")
        files.shell(f"openssl pkcs8 -topk8 -nocrypt -in {name}.sec1 -out {name}.pkcs8")
    files.issue("-key full")
    for form in ("sec1", "pkcs8"):
        files.assert_accepted(key=f"full.{form}")
        assert "does not match the certificate" in files.refusal(key=f"other.{form}")


TO_PKCS12 = f"openssl pkcs12 -export -in leaf.pem -inkey leaf.key -passout pass:{PASSWORD}"
TO_PKCS7 = "openssl crl2pkcs7 -nocrl -certfile leaf.pem -certfile CA.pem"
ENCRYPT = f"openssl pkcs8 -topk8 -in leaf.key -passout pass:{PASSWORD}"


@pytest.mark.parametrize(
    ("role", "command", "cause"),
    [
        ("cert", "openssl x509 -in leaf.pem -outform DER", "a certificate in DER"),
        ("ca", "openssl x509 -in CA.pem -outform DER", "a certificate in DER"),
        ("key", "openssl pkey -in leaf.key -outform DER", "a key that is encrypted or in DER"),
        ("key", f"{ENCRYPT} -outform DER", "a key that is encrypted or in DER"),
        ("cert", TO_PKCS12, "PKCS#12"),
        ("key", TO_PKCS12, "PKCS#12"),
        ("ca", f"openssl pkcs12 -export -nokeys -in CA.pem -passout pass:{PASSWORD}", "PKCS#12"),
        ("cert", TO_PKCS7, "PKCS#7"),
    ],
    ids=lambda value: value.removeprefix("openssl ").split()[0],
)
def test_the_manual_converts_another_format(
    files: Files, role: str, command: str, cause: str
) -> None:
    files.shell(f"{command} -out given")
    assert MANUAL in files.refusal(**{role: "given"})
    files.assert_accepted(**{role: files.convert("given", cause)})


def test_an_encrypted_key_is_named_with_the_command_that_decrypts_it(files: Files) -> None:
    files.shell(f"{ENCRYPT} -out given")
    message = files.refusal(key="given")
    assert "encrypted" in message
    files.assert_accepted(key=files.follow_advice(message))


def write_version_1(files: Files) -> None:
    """OpenSSL 3.2 and later write version 1 only on request."""
    shown = run(["openssl", "req", "-help"], check=False)
    flag = "-x509v1" if "-x509v1" in shown.stdout + shown.stderr else ""
    signer = "-CA CA.pem -CAkey CA.key -config /dev/null"
    files.shell(f"openssl req -x509 {flag} {signer} -key leaf.key -subj /CN=b -out v1.pem")


def test_a_version_1_certificate_is_named_with_the_command_that_upgrades_it(files: Files) -> None:
    write_version_1(files)
    message = files.refusal(cert="v1.pem")
    assert "X.509 version 1" in message
    files.assert_accepted(cert=files.follow_advice(message))


def test_the_log_names_a_clients_version_1_certificate(files: Files) -> None:
    write_version_1(files)
    broker = files.broker()
    with broker.start() as process:
        ca = files.folder / "CA.pem"
        process.wait_until(lambda: broker.whoami("--tls-ca", ca).returncode == 0, "the broker")
        connect = f"openssl s_client -connect {broker.address} -cert v1.pem -key leaf.key || :"
        cause = "the client's certificate has X.509 version 1"

        def is_logged() -> bool:
            # The broker logs one rejection per second, which can be that of an earlier attempt.
            files.shell(connect)
            return cause in process.stderr()

        process.wait_until(is_logged, cause)


def test_a_self_signed_certificate_works_with_the_options_that_are_advised(files: Files) -> None:
    create = "openssl req -x509 -key leaf.key -subj /CN=b -out leaf.pem"
    files.shell(create)
    message = files.refusal()
    assert HOST in message
    assert NO_CA in message

    # Kafka clients accept this certificate, so the broker starts with it.
    files.shell(f"{create} {HOST}")
    broker, trust = files.broker(), ["--tls-ca", files.folder / "leaf.pem"]
    assert broker.check().returncode == 0
    with broker.start() as process:
        process.wait_until(lambda: NO_CA in broker.whoami(*trust).stderr, "the advice")

    files.shell(f"{create} {HOST} {NO_CA}")
    files.assert_accepted()
    broker = files.broker()
    (files.folder / "data").rename(files.folder / "old")
    with broker.start() as process:
        process.wait_until(lambda: broker.whoami(*trust).returncode == 0, "a connection")
        assert "self-signed" in broker.whoami("--tls-ca", files.folder / "CA.pem").stderr


@pytest.mark.jvm
@pytest.mark.parametrize(
    ("store", "algorithm", "cause"),
    [
        ("PKCS12", "EC -groupname secp256r1", "PKCS#12"),
        ("PKCS12", "RSA", "PKCS#12"),
        ("PKCS12", "Ed25519", "PKCS#12"),
        ("JKS", "EC -groupname secp384r1", "a Java keystore"),
    ],
)
def test_a_keystore_of_keytool_serves_connections_after_the_conversion(
    files: Files, store: str, algorithm: str, cause: str
) -> None:
    files.shell(
        f"{KEYTOOL} -keypass {PASSWORD} -keyalg {algorithm} -storetype {store} -keystore store"
    )
    assert MANUAL in files.refusal(cert="store", key="store")
    pem = str(files.folder / files.convert("store", cause))
    broker = files.broker(cert=pem, key=pem)
    with broker.start() as process:
        process.wait_until(lambda: broker.whoami("--tls-ca", pem).returncode == 0, "a connection")
