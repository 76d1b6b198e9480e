"""Finding the keys of an OIDC provider that behaves like the API server of Kubernetes."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from harness.certificates import Certificates
from harness.oidc import AUDIENCE, DISCOVERY_PATH, Provider, SigningKey
from harness.processes import Process
from harness.single import SingleBroker

pytestmark = pytest.mark.tidelog_only

SUBJECT = "system:serviceaccount:shop:billing"

Configure = Callable[..., SingleBroker]


@pytest.fixture(scope="module")
def certificates(tmp_path_factory: pytest.TempPathFactory) -> Certificates:
    return Certificates(tmp_path_factory.mktemp("provider"))


@pytest.fixture
def provider(certificates: Certificates) -> Iterator[Provider]:
    with Provider(certificates.server) as started:
        yield started


@pytest.fixture
def configure(
    pytestconfig: pytest.Config, tmp_path: Path, certificates: Certificates, provider: Provider
) -> Configure:
    def broker(**oidc: object) -> SingleBroker:
        usual = {"issuer": provider.url, "audience": AUDIENCE, "jwks_ca": certificates.root.cert}
        lines = [f'security.oidc.{key} = "{value}"' for key, value in (usual | oidc).items()]
        lines += ['security.authorization = "enforce"', 'security.admins = ["User:ops"]']
        return SingleBroker(tmp_path, pytestconfig.getoption("binary"), "\n".join(lines))

    return broker


def wait_for_login(broker: SingleBroker, process: Process, token: str) -> None:
    principal = f"User:oidc:{SUBJECT}"
    process.wait_until(lambda: principal in broker.whoami(token=token).stdout, "the login")


def test_the_issuer_alone_leads_to_the_keys(configure: Configure, provider: Provider) -> None:
    issuer = provider.discovery["issuer"] = f"{provider.url}/"
    broker = configure(issuer=issuer)
    with broker.start() as process:
        wait_for_login(broker, process, provider.token(SUBJECT, iss=issuer))


def test_the_document_may_be_at_another_address(configure: Configure, provider: Provider) -> None:
    issuer = provider.discovery["issuer"] = "kubernetes/serviceaccount"
    broker = configure(issuer=issuer, jwks=provider.url + DISCOVERY_PATH)
    with broker.start() as process:
        wait_for_login(broker, process, provider.token(SUBJECT, iss=issuer))


def test_each_download_sends_the_current_token(
    configure: Configure, provider: Provider, tmp_path: Path
) -> None:
    file = tmp_path / "token"
    file.write_text("first\n")
    provider.required_token = "first"
    broker = configure(jwks_token_file=file)
    with broker.start() as process:
        # A login before the download would use up this minute's refresh.
        process.wait_until(lambda: "loaded the OIDC" in process.stderr(), "the keys")
        wait_for_login(broker, process, provider.token(SUBJECT))
        file.write_text("second")
        provider.required_token = "second"
        provider.published = [key := SigningKey.generate()]
        wait_for_login(broker, process, provider.token(SUBJECT, key))


@pytest.mark.parametrize("cause", ["names the issuer", "not an https address", "jwks_token_file"])
def test_the_log_says_why_there_are_no_keys(
    configure: Configure, provider: Provider, cause: str
) -> None:
    if cause == "names the issuer":
        provider.discovery["issuer"] += "/other"
    elif cause == "not an https address":
        provider.discovery["jwks_uri"] = provider.discovery["jwks_uri"].replace("https", "http")
    else:
        provider.required_token = "secret"
    with configure().start() as process:
        process.wait_until(lambda: cause in process.stderr(), cause)
    assert provider.key_requests == 0
