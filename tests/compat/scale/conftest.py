import resource
from contextlib import ExitStack

import pytest
from harness.clusters import Tidelog
from harness.processes import wait_until


class Sized(Tidelog):
    def __init__(self, folder, binary, size, settings, listeners):
        super().__init__(folder, binary, listeners, size)
        self.settings = settings

    def _settings(self, broker):
        return super()._settings(broker) + "\n".join(self.settings)

    def create(self, names, partitions=1):
        expected = self.metric("tidelog_partitions_led") + len(names) * partitions
        for first in range(0, len(names), 50):
            self.cli.run(
                "topic", "create", *names[first : first + 50], "-p", partitions, "--timeout", "60s"
            )
        wait_until(lambda: self.metric("tidelog_partitions_led") >= expected, "leaders")

    def reached(self, limit):
        return self.metric(f'tidelog_limit_reached_total{{limit="{limit}"}}')

    def settle(self):
        """Waits until nearly all Raft groups have quiesced."""
        wait_until(
            lambda: (
                self.metric("tidelog_groups") - self.metric("tidelog_groups_asleep")
                <= 20 * len(self.ids)
            ),
            "quiescence",
        )


@pytest.fixture
def stack():
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    with ExitStack() as opened:
        yield opened


@pytest.fixture
def start(pytestconfig, tmp_path, stack):
    """Starts a cluster whose limits are the defaults, apart from the given lines."""
    return lambda *settings, size=1, listeners=("amqp", "sqs", "console", "registry"): (
        stack.enter_context(
            Sized(tmp_path, pytestconfig.getoption("binary"), size, settings, listeners)
        )
    )
