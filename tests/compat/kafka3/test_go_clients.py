"""Sarama 1.38 and kafka-go 0.4.47, which send versions that Kafka 4 has removed."""

import pytest
from harness.processes import run, wait_until
from harness.rdkafka import unique

pytestmark = [pytest.mark.slow, pytest.mark.tidelog_only]


@pytest.mark.parametrize("program", ["sarama", "kafka-go"])
def test_a_program_manages_writes_reads_and_commits(installed, rdkafka, group, program):
    topic = unique("topic")
    done = run([*installed.kafka3_programs(), program, rdkafka.bootstrap, topic, group])
    assert done.stdout.split() == [str(number) for number in range(10)]
    assert rdkafka.committed(group, topic) == {0: 10}


def test_the_warning_names_a_client_of_the_old_format(installed, cluster, topic, group):
    command = [*installed.kafka3_programs(), "sarama-0.10", cluster.bootstrap, topic, group]
    assert run(command, check=False).returncode != 0

    def warnings():
        lines = (line for it in cluster.brokers.values() for line in it.stderr().splitlines())
        return [line for line in lines if "unsupported version 2 of Produce" in line]

    for warning in wait_until(warnings, "a warning"):
        assert group in warning
        assert "Kafka 0.11 or newer" in warning
