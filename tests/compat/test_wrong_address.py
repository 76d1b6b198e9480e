"""An advertised Kafka address that leads to another cluster (KIP-1242)."""

import socket
import struct
from contextlib import ExitStack

import pytest
from harness.processes import TIMEOUT_S, run
from mirror.sites import Site

pytestmark = pytest.mark.tidelog_only

INVALID_REQUEST, REBOOTSTRAP_REQUIRED = 42, 129


class Misconfigured(Site):
    """Advertises the Kafka address of `other`."""

    def __init__(self, folder, binary, other):
        super().__init__(folder, binary, size=1)
        self.other = other

    def _settings(self, broker):
        return f'{super()._settings(broker)}listener.kafka.advertised = "{self.other.bootstrap}"\n'


@pytest.fixture(scope="module")
def clusters(pytestconfig, tmp_path_factory):
    """The cluster that clients mean, and the one that its address leads to."""
    binary, folder = pytestconfig.getoption("binary"), tmp_path_factory.mktemp
    with ExitStack() as stack:
        other = stack.enter_context(Site(folder("other"), binary, size=1))
        meant = stack.enter_context(Misconfigured(folder("meant"), binary, other))
        for cluster in (meant, other):
            cluster.cli.run("topic", "create", "orders", "-p", "1")
        yield meant, other


def api_versions(cluster, cluster_id, node_id):
    """Sends version 5, and returns the error code."""
    name = b"\0" if cluster_id is None else bytes([len(cluster_id) + 1]) + cluster_id.encode()
    header = struct.pack(">hhihb", 18, 5, 7, -1, 0)
    request = header + b"\x05test\x021" + name + struct.pack(">ib", node_id, 0)
    host, port = cluster.bootstrap.split(":")
    with socket.create_connection((host, int(port)), TIMEOUT_S) as connection:
        connection.sendall(struct.pack(">i", len(request)) + request)
        return struct.unpack(">iih", connection.recv(10, socket.MSG_WAITALL))[2]


def test_a_broker_refuses_a_client_that_names_another_cluster_or_broker(clusters):
    meant, other = clusters
    ids = [it.cli.query("cluster", "info")["cluster_id"] for it in (meant, other)]
    assert api_versions(other, None, -1) == api_versions(other, ids[1], 1) == 0
    assert api_versions(other, ids[0], 1) == api_versions(other, ids[1], 2) == REBOOTSTRAP_REQUIRED
    assert api_versions(other, None, 1) == api_versions(other, ids[1], -1) == INVALID_REQUEST


def test_a_mirror_names_the_address(clusters, pytestconfig, tmp_path):
    meant, other = clusters
    with Site(tmp_path, pytestconfig.getoption("binary"), size=1) as target:
        mirror = target.add_source(f'bootstrap = ["{meant.bootstrap}"]\n')
        assert f"{other.bootstrap} leads to cluster" in mirror.error("create", "--topics", "orders")


@pytest.mark.jvm
def test_the_java_producer_writes_only_to_the_cluster_that_it_has_asked(clusters, installed):
    meant, other = clusters
    producer = [*installed.java("kafka4"), "org.apache.kafka.tools.ConsoleProducer"]
    options = ["--topic", "orders", "--max-block-ms", "5000", "--request-timeout-ms", "2000"]
    options += ["--command-property", "delivery.timeout.ms=5000"]
    for cluster, value in [(meant, "misdirected"), (other, "direct")]:
        run([*producer, "--bootstrap-server", cluster.bootstrap, *options], value, check=False)
    assert [record.value for record in other.cli.consume("orders")] == [b"direct"]
