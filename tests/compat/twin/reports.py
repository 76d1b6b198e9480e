"""Checks the alarms before a move, and its report."""

import json
import time

from harness.processes import TIMEOUT_S, wait_until

# The metrics of the shipped alerts.
ALERTS = ("problems", "stopped_partitions", "lost_offsets")
# A failover does not know the partitions that were added since the mirror's last pass.
STALENESS_MS = 35_000


def now_ms():
    return time.time() * 1000


def alarms(site, mirror):
    """Returns the warnings of `cluster health` about a mirror, and whether an alert fires."""
    done = site.admin.run("cluster health -o json", check=False)
    warnings = json.loads(done.stdout)["item"]["warnings"]
    found = [warning for warning in warnings if f"mirror {mirror}" in warning]
    return found, any(site.metric(f"tidelog_mirror_{name}") for name in ALERTS)


def expect_alarms(experiment, mirror, topics):
    """Exactly these topics raise an alarm, in health and in the metrics."""
    seen = []

    def are_exact():
        found, is_alerting = seen[:] = alarms(mirror.standby, mirror.name)
        named = {topic for topic in topics if any(f"topic:{topic})" in each for each in found)}
        return named == topics and len(found) == len(topics) and is_alerting == bool(topics)

    try:
        wait_until(are_exact, "the alarms", TIMEOUT_S / 4)
    except TimeoutError:
        experiment.report("mirrors", f"alarms instead of those for {topics}", str(seen))


def check(experiment, report, stored, since_ms, **expected):
    """The command's report has the `expected` lists, is recent, and stays readable."""
    tenant = experiment.moved[0]
    command = report["command"]
    for name, value in expected.items():
        experiment.expect(tenant, "records", f"{name} of {command}", sorted(value), report[name])
    experiment.expect(tenant, "records", f"stored report of {command}", report, stored[-1])
    if not since_ms <= (report["complete_to_ms"] or 0) <= now_ms():
        experiment.report("records", f"a complete time after {since_ms:.0f}", str(report))
