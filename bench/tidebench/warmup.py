"""Decides when a cluster is warm.

A JVM keeps compiling for minutes, and each new kind of load starts that again. So a fixed warm-up
time is either wasteful or unfair. The load is repeated until its cost has stopped falling.
"""

from collections.abc import Callable
from dataclasses import dataclass, field

# The length of one trial.
TRIAL_S = 10
# A cluster counts as cold until it has had this much load in all.
LOAD_MIN_S = 60
# A trial counts as an improvement if it costs less than this share of the best earlier trial.
IMPROVEMENT = 0.95
# The cost is stable after this many consecutive trials without an improvement.
STABLE_TRIALS = 2
TRIALS_MAX = 15


def is_stable(costs: list[float]) -> bool:
    """Whether the latest trials were no improvement on the earlier ones."""
    earlier, latest = costs[:-STABLE_TRIALS], costs[-STABLE_TRIALS:]
    return bool(earlier) and min(latest) >= IMPROVEMENT * min(earlier)


@dataclass
class WarmUp:
    """The trials that one cluster has had."""

    # The brokers' CPU time per record in each trial, by load.
    costs: dict[str, list[float]] = field(default_factory=dict)

    def ensure(self, load: str, trial: Callable[[], float]) -> bool:
        """Runs trials of `load` until the cluster is warm for it. Returns whether it is."""
        costs = self.costs.setdefault(load, [])
        # Kafka is slower after it has been idle, so a trial precedes every measurement.
        costs.append(trial())
        while not self.is_warm(costs) and len(costs) < TRIALS_MAX:
            costs.append(trial())
        return self.is_warm(costs)

    def is_warm(self, costs: list[float]) -> bool:
        """Whether the cluster has had enough load, and `costs` have stopped falling."""
        trials = sum(len(of_load) for of_load in self.costs.values())
        return trials * TRIAL_S >= LOAD_MIN_S and is_stable(costs)
