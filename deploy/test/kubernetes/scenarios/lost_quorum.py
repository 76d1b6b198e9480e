"""The scenarios in which the chart's cluster loses two of its three volumes."""

from kube.tasks import run, say, wait_until

from . import helm
from .brokers import check, observe
from .page import Page
from .stage import Stage

UNHEALTHY = 10
# A broker writes this file when it joins or forms a cluster.
IDENTITY = "data/node.toml"
# How long the two empty brokers must stay out of any cluster.
REFUSED_SECONDS = 60


def lost_quorum(stage: Stage) -> None:
    """Lose two of three volumes at once, and restore one of them from a snapshot."""
    brokers = stage.brokers
    page, load = helm.install(stage)
    cluster_id = brokers.query("cluster", "info")["item"]["cluster_id"]
    snapshot = stage.checkout / "snapshot"
    with brokers.undisturbed(1):
        brokers.crash(2, 3)
        run("cp", "--archive", brokers.volume(2), snapshot)
        records = brokers.stored_records(1)
        check(records, "the survivor holds records")
        brokers.lose_volumes(2, 3)
        recreate_pods(stage, page)
        for _ in observe(REFUSED_SECONDS):
            check(not brokers.is_ready(2) and not brokers.is_ready(3), "no empty broker is ready")
        members = [broker for broker in (1, 2, 3) if (brokers.volume(broker) / IDENTITY).exists()]
        check(members == [1], f"only broker 1 belongs to a cluster, not {members}")
        check(records <= brokers.stored_records(1), "the survivor keeps every record")
        check_advice(stage)

        say("restoring the volume of broker 2, which brings back the quorum")
        brokers.crash(2)
        stage.cluster.storage.erase(brokers.claim(2))
        run("cp", "--archive", f"{snapshot}/.", brokers.volume(2))
        brokers.revive(2)
        brokers.wait_healthy(3)
    check(
        brokers.query("cluster", "info")["item"]["cluster_id"] == cluster_id, "the id is the same"
    )
    load.finish()


def recovery(stage: Stage) -> None:
    """Lose two of three volumes permanently, and recover from the survivor."""
    brokers = stage.brokers
    page, load = helm.install(stage)
    # An unsafe recovery loses the records that the survivor lacks, so let it receive them all.
    load.counters("pause")
    wait_until(
        "the survivor holds every record",
        lambda: (
            len(brokers.stored_records(1)) == load.counters()["sent"] == load.counters()["acked"]
        ),
    )
    with brokers.undisturbed(1):
        brokers.lose_volumes(2, 3)
        recreate_pods(stage, page)
        page.follow("Recover from the loss of a majority")
        brokers.wait_healthy(3)
    for broker in (2, 3):
        check(
            brokers.stored_records(broker) == brokers.stored_records(1),
            f"broker {broker} is refilled",
        )
    load.counters("resume")
    load.finish()


def recreate_pods(stage: Stage, page: Page) -> None:
    """Runs the page's deletions for both pods, without its waiting for them to become ready."""
    brokers = stage.brokers
    old = {broker: brokers.container(broker) for broker in (2, 3)}
    lines = page.blocks("Replace a lost volume")[0].splitlines()
    deletions = "\n".join(line for line in lines if " delete " in line)
    stage.shell.run(deletions)
    stage.shell.run(deletions.replace("tidelog-2", "tidelog-3"))
    wait_until(
        "both brokers run in new pods",
        lambda: all(brokers.process(broker)[0] is not old[broker] for broker in old),
    )


def check_advice(stage: Stage) -> None:
    health = stage.brokers.try_admin("cluster", "health")
    advice = health.stdout + health.stderr
    say(f"tidelog cluster health:\n{advice}")
    check(health.returncode == UNHEALTHY, f"health exits with {UNHEALTHY}, not {health.returncode}")
    for words in (
        "broker 2 has lost",
        "broker 3 has lost",
        "restore a lost disk",
        "unsafe-recover",
    ):
        check(words in advice, f'health says "{words}"')
