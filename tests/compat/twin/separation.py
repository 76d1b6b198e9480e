"""The time from a switchover to the rejoin, during which both sites change.

The twin gets only the changes of the active site. So the operator checks that the rejoin has kept
and named the former site's own state, and then removes it.
"""

from contextlib import suppress

from harness.processes import wait_until

from . import groups, queues, records, schemas, script, topics, users
from .experiment import in_parallel
from .mirrors import Mirror, is_named
from .sites import Refused
from .tenants import Tenant, value_of

# A rejoin merges users and schemas, so `conflicts` changes those.
STRAY_STEPS = [
    step
    for step in script.RANDOM
    if step.action.__module__ not in (schemas.__name__, users.__name__)
]
STRAY_LENGTH = 8


class Separation:
    def __init__(self, experiment, conflicts):
        self._experiment = experiment
        self._conflicts = conflicts
        self.former = experiment.site

    def change_former_site(self):
        """Runs the clients that have missed the switchover, and then kills their site."""
        self._strays = [tenant.fork() for tenant in self._experiment.moved]
        in_parallel(_run_stray, self._strays)
        self._experiment.strays += self._strays
        in_parallel(lambda conflict: conflict.change_former(), self._conflicts)
        self.former.kill()

    def restart_former_site(self):
        self.former.start(1)
        self.former.wait_until_healthy()

    def rejoin(self):
        """Returns the mirror with which the former site follows the active one."""
        experiment = self._experiment
        before = self.former.topics()
        held = in_parallel(lambda topic: _read(self.former, topic), before.values())
        mirror = Mirror(experiment, self.former)
        results, warnings = mirror.rejoin()
        differences = mirror.verify().stderr
        self._active_topics = experiment.site.topics()
        self._rejoined_topics = self.former.topics()
        for (name, topic), log in zip(before.items(), held, strict=True):
            if name not in results and not is_named(name, str(warnings)):
                experiment.report("partitions", "not named by the rejoin", name)
            self._check_records(topic, log, results.get(name))
            self._check_site_configs(topic)
        trimmed = mirror.trimmed_copies()
        for name in trimmed:
            if not is_named(name, f"{warnings} {differences}"):
                experiment.report("records", "trimmed only here, but not named", name)
        for name in self._rejoined_topics:
            if name in trimmed or not self._can_stay(name, results.get(name), name in before):
                mirror.delete_copy(name)
        in_parallel(self._remove_own_consumers, experiment.moved)
        mirror.synchronize()
        self.check_conflicts("after the rejoin")
        return mirror

    def check_conflicts(self, when):
        in_parallel(lambda each: each.check(self._experiment, self.former, when), self._conflicts)

    def _check_records(self, topic, held, result):
        """A record that only the former site had is still there, and no offset names two."""
        name = topic.name
        tenant = self._experiment.owner_of(name)
        active = _read(self._experiment.site, self._active_topics.get(name))
        is_recopied = result and result["result"] == "recopied"
        place = f"{name}.diverged" if is_recopied else name
        kept = _read(self.former, self._rejoined_topics.get(place))
        own = {at: value for at, value in held.items() if active.get(at) != value}
        uncopied = {value for at, value in own.items() if result and _is_uncopied(result, *at)}
        if "compact" in topics.own_configs(topic).get("cleanup.policy", ""):
            # The active site may have replaced any record that it had received.
            own = {at: value for at, value in own.items() if self._is_stray(tenant, value)}
        lost = set(own.values()) - set(kept.values())
        outcome = result and (result["result"], result["reason"])
        self._experiment.expect(tenant, "records", f"lost from {name} {outcome}", set(), lost)
        if result and not is_recopied:
            reused = own.keys() & active.keys()
            self._experiment.expect(tenant, "offsets", f"reused in {name}", set(), reused)
            if name == tenant.name("log"):
                tenant.uncopied |= uncopied

    def _is_stray(self, tenant, value):
        stray = self._strays[self._experiment.moved.index(tenant)]
        return 0 <= stray.step_number - int(value.partition(".")[0]) < STRAY_LENGTH

    def _check_site_configs(self, topic):
        name = topic.name
        rejoined = self._rejoined_topics.get(name) or wait_until(
            lambda: self.former.topics().get(name), f"the new copy of {name}"
        )
        before, after = (
            topics.site_configs(topics.own_configs(each)) for each in (topic, rejoined)
        )
        self._experiment.expect(
            self._experiment.owner_of(name), "site-configs", name, before, after
        )

    def _can_stay(self, name, result, has_existed):
        """Readers can skip the uncopied records of a log, but jobs would change their queue."""
        if not result:
            return name in self._active_topics and not has_existed
        has_uncopied = any(each["start"] < each["end"] for each in result["uncopied"])
        return result["result"] == "recopied" or not has_uncopied or name.endswith("-log")

    def _remove_own_consumers(self, tenant):
        """Groups and queues that only the former site has are declared to stay."""
        local = Tenant(tenant.seed, self.former)
        for group in (*groups.GROUPS, "late"):
            if not tenant.call("FetchOffsets", group_id=tenant.name(group)).offsets:
                groups.delete(local, None, group)
        if "tap" not in tenant.queue_settings:
            with suppress(Refused):
                queues.delete(local, "tap")


def _run_stray(stray):
    # This aborts the transaction that a tail has left open.
    records.begin(stray)
    script.play(stray, "stray", script.draw(stray, STRAY_LENGTH, STRAY_STEPS))


def _read(site, topic):
    """Returns the values that compaction cannot remove, by partition and offset."""
    if not topic:
        return {}
    reader = Tenant(None, site)
    reader.renamed["topic"] = topic.name
    reader.partition_counts["topic"] = len(topic.partitions)
    if "compact" in topics.own_configs(topic).get("cleanup.policy", ""):
        reader.compacted.add("topic")
    return {
        (partition, stored.offset): value_of(stored.record)
        for partition, log in enumerate(records.read(reader, "topic"))
        for stored in log
    }


def _is_uncopied(result, partition, offset):
    uncopied = result["uncopied"][partition]
    return uncopied["start"] <= offset < uncopied["end"]
