"""The paths that move the clients to a second site, and back."""

from concurrent.futures import ThreadPoolExecutor

from . import groups, keys, queues, records, script, topics
from .conflicts import Conflict
from .experiment import DEFAULTS, in_parallel
from .mirrors import ALL, Mirror
from .namesakes import apply_at_both_sites
from .paths import ClusterRestore, Path
from .reports import now_ms
from .separation import Separation
from .unplanned import MirroredTail

STEPS_PER_PASS = 10
# What applications do in a failover test.
TEST_STEPS = [
    step
    for step in script.RANDOM
    if step.action in (records.produce, keys.append, groups.catch_up, queues.send, queues.work)
]


class Switchover(Path):
    # A mirror copies effective configs, and no producer ids.
    declared = frozenset({"topic-configs/own", "records/transactions"})

    def prepare(self, experiment):
        self.mirror = self.start_mirror(experiment)
        self.conflicts = in_parallel(Conflict, experiment.moved)
        with ThreadPoolExecutor(1) as pool:
            racing_pass = pool.submit(self.mirror.verify)
            experiment.play_random("mirrored", STEPS_PER_PASS)
            racing_pass.result()
        self.mirror.synchronize()
        self.disturb_standby(experiment)
        apply_at_both_sites(experiment, self.mirror)
        experiment.play_random("mirrored", STEPS_PER_PASS)

    def start_mirror(self, experiment):
        # The other defaults differ from the source's until the clients arrive.
        standby = experiment.new_site()
        standby.set_defaults({"remote.storage.enable": "true"})
        mirror = Mirror(experiment, standby)
        mirror.create()
        return mirror

    def disturb_standby(self, experiment):
        """Runs while the standby has a complete copy."""

    def redirect_clients(self, experiment, separation):
        self.mirror.standby.set_defaults(DEFAULTS)
        experiment.redirect_clients(self.mirror.standby)
        for tenant in experiment.moved + experiment.twins:
            tenant.producer = None
            tenant.sequence = 0
            # Each site has its own durability, which decides whether transactions are refused.
            for role in topics.ROLES:
                topics.set_configs(tenant, role, {"durability": None})
            # A mirror keeps a permanently deleted version as a soft-deleted one.
            if tenant.has_purged_subject:
                tenant.exempt.add("schema-history/numbers")
        if experiment.separation:
            experiment.separation.check_conflicts("after the failback")
        experiment.separation = separation
        in_parallel(lambda conflict: conflict.change_active(experiment), self.conflicts)


class Promotion(Switchover):
    """The promotion itself must copy the last changes."""

    command = "mirror promote"

    def move(self, experiment):
        self.mirror.promote()
        separation = Separation(experiment, self.conflicts)
        separation.change_former_site()
        self.redirect_clients(experiment, separation)


class Failover(Switchover):
    """Any part of the tails may arrive. The source's changes after the pause never do."""

    command = "mirror failover"

    def move(self, experiment):
        tails = in_parallel(MirroredTail, experiment.moved)
        synchronized_ms = now_ms()
        self.mirror.synchronize()
        in_parallel(lambda task: task(), [*(tail.write for tail in tails), self._disconnect])
        separation = Separation(experiment, self.conflicts)
        separation.change_former_site()
        self.mirror.run("resume", "-y")
        self.mirror.fail_over(synchronized_ms)
        self.redirect_clients(experiment, separation)
        in_parallel(lambda tail: tail.check(experiment), tails)
        in_parallel(MirroredTail.replay, tails, experiment.twins)
        in_parallel(MirroredTail.remove, tails)
        in_parallel(_lift_length_limit, experiment.moved, experiment.twins)

    def _disconnect(self):
        self.mirror.verify()
        self.mirror.run("pause", "-y")


class Rejoining(Switchover):
    """The standby is the site that the clients have left."""

    command = "mirror rejoin"

    def start_mirror(self, experiment):
        experiment.separation.restart_former_site()
        return experiment.separation.rejoin()


class RestoringStandby(Switchover):
    def disturb_standby(self, experiment):
        self.mirror.standby.admin.run("remote flush")
        self.mirror.standby = experiment.restore(self.mirror.standby)
        self.mirror.run("resume", "-y")


class RecreatingMirror(Switchover):
    def disturb_standby(self, experiment):
        self.mirror.run("delete", "-y")
        experiment.play_random("unmirrored", STEPS_PER_PASS // 2)
        self.mirror.create("--recopy")
        _delete_saved_records(self.mirror.standby)
        self.mirror.synchronize()


class RehearsingFailover(Switchover):
    """The standby fails over and serves clients, while the source keeps running."""

    def disturb_standby(self, experiment):
        self.mirror.run("failover", ALL)
        for tenant in experiment.moved:
            tester = tenant.fork()
            tester.site = self.mirror.standby
            script.play(tester, "test", script.draw(tester, STEPS_PER_PASS, TEST_STEPS))
        experiment.play_random("unmirrored", STEPS_PER_PASS // 2)
        self.mirror.create("--replace --recopy")
        _delete_saved_records(self.mirror.standby)
        self.mirror.synchronize()


class RestoringSource(Switchover):
    def disturb_standby(self, experiment):
        experiment.move(ClusterRestore())
        self.mirror = Mirror(experiment, self.mirror.standby, self.mirror.name)
        self.mirror.create("--replace --recopy")
        _delete_saved_records(self.mirror.standby)
        self.mirror.synchronize()


class FailoverOfRecreatedMirror(RecreatingMirror, Failover):
    pass


class PromotionAfterFailoverTest(RehearsingFailover, Promotion):
    pass


class PromotionOfRestoredSource(RestoringSource, Promotion):
    pass


class Failback(Rejoining, Promotion):
    pass


class UnplannedFailback(Rejoining, Failover):
    pass


class PromotionOfRestoredStandby(RestoringStandby, Promotion):
    pass


class FailoverToRestoredStandby(RestoringStandby, Failover):
    pass


class FailbackToRestoredSite(Failback):
    def start_mirror(self, experiment):
        separation = experiment.separation
        separation.restart_former_site()
        separation.former.admin.run("remote flush")
        separation.former = experiment.restore(separation.former)
        return separation.rejoin()


def _delete_saved_records(site):
    for name in site.topics():
        if ".diverged" in name:
            site.call("DeleteTopics", topics=[name])


def _lift_length_limit(moved, twin):
    """After a failover, drop-head counts only new jobs, so one more job must evict nothing."""
    settings = twin.queue_settings.get("jobs", {})
    if "length_max" not in settings or "overflow" in settings:
        return
    job = {"value": b"%d.extra" % twin.step_number}
    queues.call(moved, "Send", "jobs", records=[job])
    for tenant in (twin, moved):
        del tenant.queue_settings["jobs"]["length_max"]
        queues.wait_until_idle(tenant, "jobs")
        queues.change(tenant, "jobs", {"length_max": "none"})
    queues.call(twin, "Send", "jobs", records=[job])
