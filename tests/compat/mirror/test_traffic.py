"""Idle partitions add nothing to a mirror's fetches."""

from contextlib import closing

import pytest
from harness.relay import Relay

from .peers import Peer

pytestmark = pytest.mark.tidelog_only

RECORDS = 100


def test_ten_times_the_idle_partitions_cost_a_record_less_than_twice_the_bytes(
    peer_binary, tmp_path
):
    east = Peer(tmp_path / "east", peer_binary)
    with closing(Relay(east.address("kafka"))) as relay:
        east.settings += f'listener.kafka.advertised = "{relay.address}"\n'
        with east, Peer(tmp_path / "west", peer_binary) as west:
            west.set_source(east)
            east.run("topic create busy -p 1")

            def bytes_per_record(topic, partitions):
                east.run(f"topic create {topic} -p {partitions}")
                east.produce(topic, "a", f"-p {partitions - 1}")
                west.follow("--topics '.*' --replace")
                before = relay.forwarded_bytes
                for number in range(RECORDS):
                    east.produce("busy", [number])
                west.catch_up("busy")
                return (relay.forwarded_bytes - before) / RECORDS

            few, many = bytes_per_record("few", 20), bytes_per_record("many", 180)
    assert many < 2 * few
