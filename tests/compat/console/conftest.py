"""The fixtures of the console tests. Most tests run with security off, and again with it on."""

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from harness.clusters import Tidelog
from harness.console import VIEWPORTS, Console, Http
from harness.installed import Installed
from harness.secured import SecuredTidelog
from playwright.sync_api import Browser, expect, sync_playwright

# A page may have to wait for a failover, and then for two samples.
expect.set_options(timeout=60_000)


@contextmanager
def start(config: pytest.Config, folder: Path, security: str) -> Iterator[Tidelog]:
    if security == "off":
        with Tidelog(folder, config.getoption("binary"), ["console"]) as cluster:
            yield cluster
        return
    cluster = SecuredTidelog(folder, config.getoption("binary"), ["console"])
    token = folder / "token"
    token.touch(0o600)
    token.write_text(cluster.admin.secret)
    cluster.cli.command += ["--tls-ca", cluster.certificates.root.cert, "--token-file", token]
    with cluster.provider, cluster:
        yield cluster


@pytest.fixture(scope="session")
def clusters(
    pytestconfig: pytest.Config, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Callable[[str], Tidelog]]:
    """Starts each shared cluster when a test first needs it."""
    started: dict[str, Tidelog] = {}
    with ExitStack() as stack:

        def get(security: str) -> Tidelog:
            if security not in started:
                folder = tmp_path_factory.mktemp("console")
                started[security] = stack.enter_context(start(pytestconfig, folder, security))
            return started[security]

        yield get


@pytest.fixture(params=["off", pytest.param("on", marks=pytest.mark.slow)])
def security(request: pytest.FixtureRequest) -> str:
    return request.param


@pytest.fixture
def cluster(
    request: pytest.FixtureRequest,
    clusters: Callable[[str], Tidelog],
    security: str,
    tmp_path: Path,
) -> Iterator[Tidelog]:
    if request.node.get_closest_marker("own_cluster"):
        with start(request.config, tmp_path, security) as own:
            yield own
    else:
        yield clusters(security)


@pytest.fixture
def http(cluster: Tidelog) -> Http:
    return Http(cluster)


@pytest.fixture(scope="session")
def browser() -> Iterator[Browser]:
    path = shutil.which("chromium") or shutil.which("chromium-browser")
    if not path:
        pytest.skip("needs Chromium")
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=path, args=["--disable-quic"])


@pytest.fixture
def visitor(browser: Browser, installed: Installed, http: Http) -> Iterator[Console]:
    """A browser that has not logged in."""
    with browser.new_context(ignore_https_errors=True, viewport=VIEWPORTS["desktop"]) as context:
        console = Console(context.new_page(), http.url, installed.axe())
        yield console
        assert console.problems == []


@pytest.fixture
def console(visitor: Console, cluster: Tidelog) -> Console:
    """The administrator's browser."""
    if isinstance(cluster, SecuredTidelog):
        visitor.open("/")
        visitor.log_in("", cluster.admin.secret)
        visitor.shows("Brokers")
    return visitor
