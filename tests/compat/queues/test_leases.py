"""A receive whose lease fails does not report an empty queue."""

import signal
from threading import Timer

import pytest
from botocore.exceptions import ClientError
from harness.processes import wait_until
from sqs.clients import Queue, connect

pytestmark = [pytest.mark.tidelog_only, pytest.mark.slow]

# How long a receive waits for one of several partitions.
LEASE_TIMEOUT_S = 2
ROUNDS = 12


def test_a_lease_that_times_out_is_an_error(own_cluster):
    own_cluster.cli.run("queue", "create", "jobs", "-p", 3, "--lease", "2s", "--delivery-limit", 0)
    queue = Queue(connect(own_cluster.listeners["sqs"][1]), "jobs")

    def signal_quorum(number):
        for broker in (2, 3):
            own_cluster.brokers[broker].signal(number)

    def poll():
        try:
            return queue.poll()
        except ClientError:
            return None

    for number in range(ROUNDS):
        queue.send("job")
        signal_quorum(signal.SIGSTOP)
        # The quorum returns just after the timeout, so that the next question gets an answer.
        resume = Timer(LEASE_TIMEOUT_S + 0.01 * (number + 1), signal_quorum, [signal.SIGCONT])
        resume.start()
        messages = poll()
        resume.join()
        assert messages != [], f"an empty response in round {number}"
        queue.delete((messages or wait_until(poll, "the job"))[0])
        own_cluster.wait_until_healthy()
        # The lease can have ended before the deletion.
        while queue.counts() != (0, 0, 0):
            for message in poll() or []:
                queue.delete(message)
