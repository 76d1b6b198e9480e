"""`/metrics` over HTTPS, with Python's HTTP client."""

from contextlib import closing
from http.client import HTTPSConnection

import pytest
from harness.logins import Login
from harness.processes import TIMEOUT_S
from harness.secured import HTTP_METHODS, SecuredTidelog, acl

pytestmark = pytest.mark.tidelog_only


def get(cluster: SecuredTidelog, login: Login, path: str = "/metrics") -> tuple[int, bool]:
    """Returns the status, and whether the body has metrics."""
    address, context = cluster.address("http"), login.tls.context()
    with closing(HTTPSConnection(address, timeout=TIMEOUT_S, context=context)) as connection:
        connection.request("GET", path, headers=login.headers())
        response = connection.getresponse()
        assert response.status != 401 or response.getheader("www-authenticate")
        return response.status, b"\ntidelog_" in response.read()


@pytest.mark.parametrize("method", HTTP_METHODS)
def test_metrics_need_describe_on_the_cluster(cluster: SecuredTidelog, method: str) -> None:
    login = cluster.new_login(method)
    assert get(cluster, login) == (403, False)
    cluster.security(
        "CreateAcls", acls=[acl(login.principal, "describe", "cluster", "kafka-cluster")]
    )
    assert get(cluster, login) == (200, True)


@pytest.mark.parametrize("method", ["PLAIN password", "OAUTHBEARER token"])
def test_metrics_reject_a_wrong_secret(cluster: SecuredTidelog, method: str) -> None:
    assert get(cluster, cluster.new_login(method).mistyped()) == (401, False)


def test_only_the_health_checks_need_no_credentials(cluster: SecuredTidelog) -> None:
    assert get(cluster, cluster.anonymous) == (401, False)
    assert get(cluster, cluster.anonymous, "/healthz") == (200, False)
    assert get(cluster, cluster.anonymous, "/readyz") == (200, False)
