"""Seeded histories, each moved by one path or by several in a row."""

import os

import pytest

from . import script
from .damage import DamagedRestore
from .paths import (
    ClusterExport,
    ClusterRestore,
    RestoreAndCrash,
    TopicCopy,
    TopicImport,
    TopicRestore,
)
from .switchovers import (
    Failback,
    FailbackToRestoredSite,
    Failover,
    FailoverOfRecreatedMirror,
    FailoverToRestoredStandby,
    Promotion,
    PromotionAfterFailoverTest,
    PromotionOfRestoredSource,
    PromotionOfRestoredStandby,
    UnplannedFailback,
)
from .unplanned import UnplannedRestore

pytestmark = pytest.mark.tidelog_only

# A seed takes the route at its remainder. The first six routes cover every path.
ROUTES = [
    (UnplannedRestore,),
    (TopicImport,),
    (TopicCopy,),
    (TopicRestore, ClusterRestore),
    (ClusterExport,),
    (DamagedRestore,),
    (RestoreAndCrash,),
    (ClusterRestore, UnplannedRestore),
    (ClusterRestore, TopicImport),
    (TopicImport, ClusterRestore),
    (TopicRestore, TopicCopy),
]
# A failback after a promotion swaps the roles of the sites.
MIRROR_ROUTES = [
    (Failover, Failback),
    (Promotion, UnplannedFailback),
    (ClusterRestore, PromotionAfterFailoverTest),
    (FailoverOfRecreatedMirror, ClusterRestore),
    (PromotionOfRestoredSource,),
    (Promotion, Failback, ClusterRestore),
    (Failover, Failback, UnplannedFailback),
    (ClusterRestore, Failover, UnplannedFailback),
    (PromotionOfRestoredStandby, ClusterRestore, Failback),
    (FailoverToRestoredStandby, FailbackToRestoredSite),
    (Failover, ClusterRestore, Failback),
]
HISTORIES_PER_CLUSTER = 10


def batches(routes, variable, default):
    selected = range(*map(int, os.environ.get(variable, default).split("..")))
    for index, route in enumerate(routes):
        seeds = [seed for seed in selected if seed % len(routes) == index]
        name = "-".join(path.__name__ for path in route)
        for start in range(0, len(seeds), HISTORIES_PER_CLUSTER):
            batch = seeds[start : start + HISTORIES_PER_CLUSTER]
            yield pytest.param(route, batch, id=f"{name}-{batch[0]}")


@pytest.mark.parametrize(("route", "seeds"), list(batches(ROUTES, "TWIN_SEEDS", "0..6")))
def test_the_target_behaves_like_a_twin_that_never_moved(experiment, route, seeds):
    run(experiment, route, seeds, 40)


@pytest.mark.parametrize(
    ("route", "seeds"), list(batches(MIRROR_ROUTES, "TWIN_MIRROR_SEEDS", "0..4"))
)
def test_a_mirrored_site_behaves_like_a_twin_that_never_moved(experiment, route, seeds):
    run(experiment, route, seeds, 16)


def run(experiment, route, seeds, history_length):
    experiment.start(seeds)
    with experiment.comparing():
        experiment.play_random("history", history_length)
        for path in route:
            experiment.move(path())
            experiment.play_random("continuation", 24 // len(route))
        experiment.play("closing", script.CLOSING)
