"""Several networks per protocol, and the PROXY protocol."""

import hashlib
import json
import shutil
import socket
import sys
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.clusters import Tidelog
from harness.namespaces import Namespaces
from harness.processes import TIMEOUT_S, Process, free_port, wait_until
from harness.rdkafka import Member, Rdkafka, result, wait_for_shares

pytestmark = pytest.mark.tidelog_only

CLIENT = Path(__file__).parent / "programs" / "network_client.py"


class WithSettings(Tidelog):
    """`extra` has further lines for each broker's configuration."""

    def __init__(self, folder, binary):
        super().__init__(folder, binary)
        self.extra = dict.fromkeys(self.ids, "")

    def _settings(self, broker):
        return super()._settings(broker) + self.extra[broker]


class TwoNetworks(WithSettings):
    """The default network serves the namespace `inside`, and `external` serves `outside`."""

    def __init__(self, folder, binary, namespaces):
        super().__init__(folder, binary)
        self.namespaces = namespaces
        self.networks = {
            side: {
                protocol: {b: f"{namespaces.broker_host(side)}:{free_port()}" for b in self.ids}
                for protocol in ("client", "kafka")
            }
            for side in ("inside", "outside")
        }
        self.listeners |= self.networks["inside"]
        for broker in self.ids:
            outside = self.networks["outside"].items()
            binds = (f'network.external.{name}.bind = "{at[broker]}"\n' for name, at in outside)
            self.extra[broker] = "security.insecure = true\n" + "".join(binds)
        self.cli = self.cli_of("inside")

    def cli_of(self, side):
        cli = Cli(self.binary, ",".join(self.networks[side]["client"].values()))
        cli.command = [*self.namespaces.enter(side), *cli.command]
        return cli

    def wait_until_healthy(self):
        wait_until(self._is_healthy, "a healthy cluster")

    def _command(self, broker):
        return [*self.namespaces.enter("brokers"), *super()._command(broker)]


@pytest.mark.slow
def test_clients_of_each_network_get_only_its_addresses_through_leader_kills(
    pytestconfig, tmp_path
):
    with ExitStack() as stack:
        namespaces = stack.enter_context(Namespaces("inside", "outside"))
        binary = pytestconfig.getoption("binary")
        cluster = stack.enter_context(TwoNetworks(tmp_path, binary, namespaces))
        clients = {}
        for side, protocol in [("inside", "classic"), ("outside", "consumer")]:
            cluster.cli_of(side).run("topic", "create", side, "-p", 3)
            cluster.cli_of(side).run("topic", "create", f"{side}-grpc", "-p", 3)
            bootstrap = ",".join(cluster.networks[side]["kafka"].values())
            command = [*namespaces.enter(side), sys.executable, CLIENT, bootstrap, side, protocol]
            clients[side] = stack.enter_context(Process(command, tmp_path / side))

        def play_round(number):
            for side, client in clients.items():
                client.send("")
                client.wait_until(lambda c=client: len(c.lines()) > number, side, 2 * TIMEOUT_S)
                assert json.loads(client.lines()[-1]) == {
                    "read": [n for n in range(number + 1) for _ in range(3)],
                    "hosts": [namespaces.broker_host(side)],
                }
                cli, topic = cluster.cli_of(side), f"{side}-grpc"
                for partition in range(3):
                    cli.run("produce", topic, "-p", partition, stdin=f"{number}\n")
                read = cli.run("consume", topic, "-g", topic, "--from", "start", "--until", "end")
                assert read.split() == [str(number)] * 3
                described = [
                    cli.query("topic", "describe", topic),
                    cli.query("group", "describe", topic),
                ]
                other = namespaces.broker_host("outside" if side == "inside" else "inside")
                assert other not in json.dumps(described)

        play_round(0)
        for broker in cluster.ids:
            cluster.brokers[broker].kill()
            play_round(broker)
            cluster.start(broker)
            cluster.wait_until_healthy()


def test_health_names_a_broker_without_a_network_and_one_with_a_wrong_address(
    pytestconfig, tmp_path
):
    cluster = WithSettings(tmp_path, pytestconfig.getoption("binary"))
    grpc, kafka = ({b: f"127.0.0.1:{free_port()}" for b in cluster.ids} for _ in range(2))
    for broker in cluster.ids:
        cluster.extra[broker] = f'network.external.client.bind = "{grpc[broker]}"\n'
    for broker in (1, 2):
        cluster.extra[broker] += f'network.external.kafka.bind = "{kafka[broker]}"\n'
    wrong = f"127.0.0.1:{free_port()}"
    cluster.extra[2] += f'network.external.client.advertised = "{wrong}"\n'
    with cluster:
        brokers = Rdkafka(kafka[1]).admin.list_topics(timeout=TIMEOUT_S).brokers
        assert {b: f"{at.host}:{at.port}" for b, at in brokers.items()} == {
            1: kafka[1],
            2: kafka[2],
        }
        missing, unreachable = Cli(cluster.binary, grpc[1]).query("cluster", "health")["warnings"]
        assert missing.startswith("network.external.kafka is missing on broker 3")
        assert f"cannot reach broker 2 at {wrong}" in unreachable
        assert unreachable.endswith("check its network.external.client.advertised")
        assert cluster.cli.query("cluster", "health")["warnings"] == [missing]
        listed = Cli(cluster.binary, grpc[1]).run("cluster", "brokers")
        assert (kafka[1] in listed, cluster.addresses[1] in listed) == (True, False)


@pytest.mark.slow
@pytest.mark.skipif(not shutil.which("haproxy"), reason="HAProxy is not installed")
@pytest.mark.parametrize("option", ["send-proxy", "send-proxy-v2"])
def test_the_broker_sees_the_client_behind_haproxy(pytestconfig, tmp_path, option):
    cluster = WithSettings(tmp_path, pytestconfig.getoption("binary"))
    fronts, backs = ({b: f"127.0.0.1:{free_port()}" for b in cluster.ids} for _ in range(2))
    config = "global\n maxconn 100\ndefaults\n timeout connect 5s\n timeout client 5m\n timeout server 5m\n"
    for broker in cluster.ids:
        cluster.extra[broker] = (
            f'[network.external.kafka]\nbind = "{backs[broker]}"\n'
            f'advertised = "{fronts[broker]}"\nproxy_from = ["127.0.0.2"]\n'
        )
        server = f"server broker {backs[broker]} source 127.0.0.2 {option}"
        config += f"listen broker{broker}\n bind {fronts[broker]}\n {server}\n"
    (tmp_path / "haproxy.cfg").write_text(config)
    haproxy = Process(["haproxy", "-db", "-f", tmp_path / "haproxy.cfg"], tmp_path / "haproxy")
    with haproxy, cluster, closing(Rdkafka(",".join(fronts.values()))) as rdkafka:
        topic = rdkafka.create_topic()
        wait_for_shares([Member(rdkafka.consumer("billing"), topic)], 1)
        [member] = result(rdkafka.admin.describe_consumer_groups(["billing"])).members
        assert member.host == "/127.0.0.1"

        # A listed host must send the header, and any other host must not.
        host, port = backs[1].split(":")
        api_versions = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff"
        header = b"PROXY TCP4 192.0.2.7 127.0.0.1 4000 9092\r\n"
        for source, sent, is_served in [
            ("127.0.0.2", header + api_versions, True),
            ("127.0.0.2", api_versions, False),
            ("127.0.0.1", header + api_versions, False),
            ("127.0.0.1", api_versions, True),
        ]:
            assert responds((host, int(port)), source, sent) == is_served, (source, sent)


def responds(address, source, request):
    with socket.create_connection(address, TIMEOUT_S, (source, 0)) as connection:
        connection.sendall(request)
        try:
            return bool(connection.recv(1))
        except ConnectionResetError:
            return False


def test_a_local_load_balancer_may_pass_on_a_remote_token(pytestconfig, tmp_path):
    token = f"tl_{'a' * 16}_{'b' * 64}"
    ports = {}
    cluster = WithSettings(tmp_path, pytestconfig.getoption("binary"))
    for broker in cluster.ids:
        ports[broker] = free_port()
        cluster.extra[broker] = (
            f'security.authorization = "warn"\n'
            f'security.admin_token_sha256 = ["{hashlib.sha256(token.encode()).hexdigest()}"]\n'
            f'listener.registry.bind = "127.0.0.1:{ports[broker]}"\n'
            f'listener.registry.proxy_from = ["127.0.0.1"]\n'
        )
    with cluster, socket.create_connection(("127.0.0.1", ports[1]), TIMEOUT_S) as connection:
        connection.sendall(b"PROXY TCP4 192.0.2.7 127.0.0.1 4000 8081\r\n")
        headers = f"Host: localhost\r\nAuthorization: Bearer {token}\r\n"
        connection.sendall(f"GET /subjects HTTP/1.1\r\n{headers}\r\n".encode())
        assert connection.recv(1024).startswith(b"HTTP/1.1 200")
