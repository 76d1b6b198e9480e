"""One chart of how Tidelog compares with each peer, on every load that both have run."""

from typing import Any

from .peers import reference
from .plot import Bar, Panel, draw
from .workloads import QUEUE_LOADS, WORKLOADS

Entry = dict[str, float]

# The loads, each with its rate or None.
RATES = {name: load.rate for loads in (WORKLOADS, QUEUE_LOADS) for name, load in loads.items()}


def chart(results: dict[str, Any]) -> str | None:
    """The SVG, or None if the run has nothing to compare."""
    panels = []
    for peer, contender in results["contenders"].items():
        bars = [bar for figure in RATES if (bar := bar_of(results, figure, peer))]
        if bars:
            against = f"Against {contender['label']}"
            panels.append(Panel(against, bars, 2, logarithmic=True, has_ratios=True))
    title = "Tidelog's lead in throughput, or in p99 at a fixed rate"
    return draw(title, panels) if panels else None


def bar_of(results: dict[str, Any], figure: str, peer: str) -> Bar | None:
    """The ratio of the medians, between those of the least and the most favorable runs."""
    key = "p99_ms" if RATES[figure] else "records_per_s"
    entries: dict[str, Entry] = results["summary"].get(figure, {}).get(key, {})
    ours = reference(entries)
    if peer == ours or not {peer, ours} <= entries.keys():
        return None
    above, below = (entries[name] for name in ((peer, ours) if RATES[figure] else (ours, peer)))
    if below["min"] <= 0:
        return None
    ratio = above["median"] / below["median"]
    label = f"{figure}, p99" if RATES[figure] else figure
    return Bar(label, ratio, above["min"] / below["max"], above["max"] / below["min"], ratio >= 1)
