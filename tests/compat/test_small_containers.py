"""Brokers with little memory or disk space, and signals from a terminal that closes.

A mount namespace stands in for the container. Its memory limit is only reported, and not enforced,
so the test measures the broker's memory itself.
"""

import json
import os
import signal
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.processes import Process, run, wait_until

pytestmark = pytest.mark.tidelog_only

MIB = 1 << 20


@pytest.fixture
def binary(pytestconfig):
    return pytestconfig.getoption("binary")


def after(setup, *command):
    """A command that runs in its own mount namespace, after the shell line `setup`."""
    if run(["unshare", "--mount", "true"], check=False).returncode != 0:
        pytest.skip("this machine cannot create mount namespaces")
    return ["unshare", "--mount", "sh", "-ec", f'{setup}; exec "$@"', "sh", *command]


def with_memory_limit(limit, *command):
    setup = "cd /sys/fs/cgroup; mount -t tmpfs none .; cd ../cgroup; mkdir memory; "
    return after(f"{setup} echo {limit} | tee memory.max > memory/memory.limit_in_bytes", *command)


def addresses_of(broker):
    return json.loads(broker.wait_until(broker.lines, "the addresses")[0])


def once_connected(cli, *arguments, stdin=""):
    """A broker that is short of memory holds new connections back, for longer than a command waits."""
    for _ in range(20):
        done = run([*cli.command, *arguments], stdin, check=False)
        if not done.stderr.startswith("error: no broker responded"):
            break
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_standalone_is_ready_on_a_small_disk_only_if_it_takes_records(binary, tmp_path):
    (data := tmp_path / "data").mkdir()
    command = [binary, "standalone", "--free-ports", "--dir", data]
    with Process(
        after(f"mount -t tmpfs -o size=64m none {data}", *command), tmp_path / "b"
    ) as broker:
        cli = Cli(binary, addresses_of(broker)["client"])
        cli.run("topic", "create", "orders", "--partitions", 12)
        cli.run("produce", "orders", "--timeout", "10s", stdin="a")
    full = run(after(f"mount -t tmpfs -o size=8m none {data}", *command), check=False, timeout=20)
    assert (full.returncode, full.stdout) == (1, "")
    assert "storage.free_min = 16MiB" in full.stderr


def test_a_memory_limit_lowers_the_defaults_and_doctor_reports_it(binary, tmp_path):
    config = ["-c", Path(__file__).parents[2] / "deploy/local/node1.toml"]
    env = {"TIDELOG_DATA_DIR": str(tmp_path / "data"), "TIDELOG_LIMITS_FETCH_BYTES": "64MiB"}
    printed = run(
        with_memory_limit(2048 * MIB, binary, "server", "--print-config", *config), env=env
    )
    assert 'fetch_bytes = "64MiB"' in printed.stdout
    assert 'tail_cache = "320MiB"' not in printed.stdout
    doctor = run(with_memory_limit(2048 * MIB, binary, "doctor", *config), env=env, check=False)
    assert "2GiB available" in doctor.stdout.replace(".0", "").replace(" GiB", "GiB")


@pytest.mark.slow
def test_standalone_stays_within_256_mib_under_many_producers_and_readers(binary, tmp_path):
    command = with_memory_limit(256 * MIB, binary, "standalone", "--free-ports")
    env = {"TMPDIR": str(tmp_path), "TIDELOG_LOG_LEVEL": "info"}
    with Process(command, tmp_path / "broker", env) as broker, ThreadPoolExecutor(20) as pool:
        cli, peak = Cli(binary, addresses_of(broker)["client"]), 0
        cli.run("topic", "create", "orders", "--partitions", 16)
        lines = ("x" * 10_000 + "\n") * 3_000
        produce = lambda: once_connected(cli, "produce", "orders", stdin=lines)
        consume = lambda: len(once_connected(cli, "consume", "orders", "--until", "end", "-f", "."))
        for count, client in (16, produce), (20, consume):
            clients = [pool.submit(client) for _ in range(count)]
            while wait(clients, timeout=0.02).not_done:
                # The kernel can drop the pages of the binary and of the logs.
                peak = max(peak, broker.memory("RssAnon"))
            results = [client.result() for client in clients]
        assert results == [16 * 3_000] * 20
        assert peak < 256 * MIB
        assert "lowered the default budgets" in broker.stderr()
        assert "can exceed its memory limit" in broker.stderr()


def test_dev_in_the_image_points_to_the_compose_files(binary, tmp_path):
    env = {"TIDELOG_LISTENER_CLIENT_BIND": "0.0.0.0:7071", "TMPDIR": str(tmp_path)}
    with Process([binary, "dev", "--nodes", 1, "--free-ports"], tmp_path / "dev", env) as dev:
        dev.wait_for_line("Ctrl-C stops the cluster")
        assert "the Compose files in deploy/docker" in dev.stderr()
        dev.stop()


@pytest.mark.parametrize("command", ["standalone", "dev"])
def test_a_hangup_removes_the_temporary_data(binary, tmp_path, command):
    (temporary := tmp_path / "tmp").mkdir()
    command = ["env", "--default-signal=HUP", binary, command, "--free-ports"]
    with Process(command, tmp_path / "broker", {"TMPDIR": str(temporary)}) as broker:
        wait_until(broker.lines, "the addresses")
        assert os.listdir(temporary)
        broker.signal(signal.SIGHUP)
        broker.signal(signal.SIGHUP)
        broker.wait_for_success()
    assert os.listdir(temporary) == []


def test_standalone_outlasts_a_hangup_under_nohup(binary, tmp_path):
    command = ["nohup", binary, "standalone", "--free-ports"]
    with Process(command, tmp_path / "broker", {"TMPDIR": str(tmp_path)}) as broker:
        cli = Cli(binary, addresses_of(broker)["client"])
        broker.signal(signal.SIGHUP)
        cli.run("topic", "create", "orders")
        cli.run("produce", "orders", stdin="a")
        assert not broker.has_exited()
