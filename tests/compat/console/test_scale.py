"""Measures the pages of a large cluster. Run with `--measure console`."""

import statistics
import time
from collections.abc import Callable

import pytest
from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition
from harness.cli import Cli
from harness.clusters import Tidelog
from harness.console import Console, Http
from harness.processes import run
from harness.rdkafka import Rdkafka, result

PAGES = """/ /topics /topics?q=topic-9 /topics/large /topics/large?from=600000 /topics/large?from=-1s
/topics/large/partitions /topics/large/partitions/3/records/500000 /topics/large/config
/topics/large/produce /topics/large/trim?before=end /topics/large/delete /topics/huge
/topics/huge/partitions/0/records/0 /groups /group?name=group-7 /group/reset?name=group-7&to=end
/queues /queue?name=queue-7 /operations /operations/transactions /operations/users /operations/acls
/operations/audit /operations/mirrors /operations/remote"""


@pytest.mark.measure
@pytest.mark.own_cluster
@pytest.mark.parametrize("security", ["off"])
def test_page_loads(
    console: Console,
    cluster: Tidelog,
    cli: Cli,
    http: Http,
    rdkafka: Rdkafka,
    report: Callable[[str], None],
) -> None:
    cli.run("topic", "create", "large", "--partitions", 8)
    cli.run("topic", "create", "huge", "--config", "max.message.bytes=12MiB")
    load = ["bench", "produce", "--topic", "large", "--size", 100, "--records", 10_000_000]
    run([*cli.command, *load], timeout=600)
    http.produce("huge", {"value": "word " * 2_000_000})
    for number in range(25):
        cli.run("queue", "create", f"queue-{number}")
    for start in range(0, 950, 50):
        cli.run("topic", "create", *(f"topic-{start + it}" for it in range(50)), "--timeout", "60s")
    for number in range(500):
        offsets = [TopicPartition("large", partition, number) for partition in range(8)]
        request = [ConsumerGroupTopicPartitions(f"group-{number}", offsets)]
        result(rdkafka.admin.alter_consumer_group_offsets(request))
    cluster.wait_until_healthy()
    time.sleep(15)

    def load_ms(path: str) -> float:
        console.open(path)
        assert console.page.get_by_role("alert").count() == 0, console.page.content()
        return console.page.evaluate("performance.getEntriesByType('navigation')[0].loadEventStart")

    for path in PAGES.split():
        times = [load_ms(path) for _ in range(5)]
        report(f"{path}: median {statistics.median(times):.0f} ms, slowest {max(times):.0f} ms")

    def cpu_percent() -> float:
        before = sum(it.cpu_seconds() for it in cluster.brokers.values())
        time.sleep(5)
        return 20 * (sum(it.cpu_seconds() for it in cluster.brokers.values()) - before)

    console.page.goto("about:blank")
    idle = cpu_percent()
    console.open("/topics/large?text=no-such-text")
    searching = cpu_percent()
    progress = console.page.locator("#scan [role=status]").inner_text()
    console.page.goto("about:blank")
    report(f"CPU of all brokers: idle {idle:.0f} %, searching {searching:.0f} % ({progress})")
    report(f"after leaving the search: {cpu_percent():.0f} %")
