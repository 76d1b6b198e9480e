"""One run: who is there takes turns, figure by figure, repetition by repetition."""

import datetime
import shutil
import subprocess
import sys
import time
from functools import partial

from . import cloud, machine
from .figures import GROUPS, MEASURES
from .measuring import Figures, run_trial, seconds_max, workload_of, written_bytes_per_s
from .peers import contenders, reference
from .peers.base import Missing
from .processes import Failed
from .report import write
from .stats import summarize
from .warmup import WarmUp, await_compiled
from .workloads import QUEUE_LOADS, WORKLOADS

# A longer log says the same again and again.
LOG_BYTES_MAX = 10 << 20
# Figures that one stall of the machine would make something else.
DELICATE = ("latency", "failover", "partitions", *WORKLOADS, *QUEUE_LOADS)
# Figures that need a new cluster, because they restart brokers or read the memory of idle ones.
FRESH = ("failover", "partitions")
FAILURES = (Failed, Missing, OSError, subprocess.SubprocessError, KeyError, ValueError)


def say(text):
    """Tells how far the run is; results go to files."""
    print(text, file=sys.stderr, flush=True)


class Session:
    """A run, and all that it has found so far."""

    def __init__(self, options, data):
        self.options = options
        self.data = data
        self.begun = time.monotonic()
        self.started = datetime.datetime.now(datetime.UTC).isoformat(timespec="seconds")
        self.contenders = contenders(options.only, options)
        self.described = {}
        # The clusters that stay up between turns, each with its warm-up, by name.
        self.kept = {}
        # The kept cluster, the figures and the repetition of the latest turn on such a cluster.
        self.latest_turn: tuple[str, list[str], int] | None = None
        self.runs = []
        self.failures = []

    def prepare(self):
        """Fetches what every contender needs; who cannot be had is left out."""
        machine.check_disk(self.data, seconds_max(self.options), written_bytes_per_s(self.options))
        there = []
        for contender in self.contenders:
            try:
                say(f"preparing {contender.name}")
                version = contender.prepare()
            except FAILURES as failure:
                self.fail(contender, None, None, failure)
                continue
            self.described[contender.name] = {
                "label": contender.label, "version": version, "ack": contender.ack,
                "client": contender.client(), "settings": {},
            }
            there.append(contender)
        self.contenders = there

    def run(self):
        """Measures everything."""
        last = max(self.repeats(figure) for figure in self.options.figures)
        for group in GROUPS:
            for repetition in range(1, last + 1):
                figures = [figure for figure in group if figure in self.options.figures
                           and repetition <= self.repeats(figure)]
                for contender in self.contenders:
                    own = [figure for figure in figures if figure in contender.figures]
                    if own:
                        self.turn(repetition, contender, own)
            # Idle clusters would take CPU time from the loads that follow.
            self.stop_kept([name for name in self.kept if name.endswith("-tls")])

    def repeats(self, figure):
        """How often a figure is taken."""
        many = figure == "partitions"
        return self.options.repeat_partitions if many else self.options.repeat

    def turn(self, repetition, contender, figures):
        """One contender's turn: figures on its kept cluster, or on a new one."""
        place = self.data / f"{contender.name}-{repetition}-{figures[0]}"
        place.mkdir()
        try:
            machine.flush_caches()
            if figures == ["failover"]:
                self.note(repetition, contender, "failover",
                          lambda: contender.failover(place, self.options.rounds))
            elif figures == ["disk"]:
                self.note(repetition, contender, "disk", lambda: contender.measure_disk(place))
            elif figures[0] in QUEUE_LOADS:
                self.note(repetition, contender, figures[0],
                          lambda: contender.measure_queue(figures[0], place))
            elif workload_of(figures[0], self.options).is_on_cloud:
                with cloud.volumes(place, self.options.cache):
                    self.on_cluster(repetition, contender, figures, place)
            elif contender.keeps_cluster and figures[0] not in FRESH:
                self.on_kept_cluster(repetition, contender, figures)
            else:
                self.on_cluster(repetition, contender, figures, place)
        except FAILURES as failure:
            self.fail(contender, figures[0], repetition, failure)
        finally:
            keep_logs(place, self.options.out / "logs" / place.name)
            shutil.rmtree(place, ignore_errors=True)
            # Each time, so that nothing can take away what was found in an hour.
            self.save()

    def on_cluster(self, repetition, contender, figures, place):
        """Takes figures one after the other on one cluster."""
        cluster = contender.start(place)
        try:
            self.described[contender.name]["settings"] = cluster.settings
            taken = Figures(self.options, cluster)
            for figure in figures:
                self.note(repetition, contender, figure, taken.method(figure))
        finally:
            cluster.stop()

    def on_kept_cluster(self, repetition: int, contender, figures: list[str]) -> None:
        """Takes figures on the contender's kept cluster, which is first warmed up for each."""
        is_secured = workload_of(figures[0], self.options).is_secured
        suffix = "-tls" if is_secured else ""
        name = (contender.shared_cluster or contender.name) + suffix
        if name not in self.kept:
            place = self.data / name
            shutil.rmtree(place, ignore_errors=True)
            place.mkdir()
            self.kept[name] = (contender.start(place, is_secured), WarmUp())
        cluster, warm_up = self.kept[name]
        described = self.described[contender.name]
        taken = Figures(self.options, cluster)
        turn = (name, figures, repetition)
        try:
            contender.configure(cluster)
            described.setdefault("settings", {}).update(
                {file + suffix: text for file, text in cluster.settings.items()})
            for figure in figures:
                if cluster.has_jit and not self.warm(turn, figure):
                    self.fail(contender, figure, repetition,
                              "after the warm-up, the cost was still falling or the JIT was busy")
            self.latest_turn = turn
            for figure in figures:
                self.note(repetition, contender, figure, taken.method(figure))
        finally:
            described.setdefault("warm_up_cpu_us", {}).update(warm_up.costs)
            cluster.clean()

    def warm(self, turn: tuple[str, list[str], int], figure: str) -> bool:
        """Warms up the turn's kept cluster for the load of `figure`. Returns whether it is warm."""
        name, _, repetition = turn
        cluster, warm_up = self.kept[name]
        workload = workload_of(figure, self.options)
        trial = partial(run_trial, workload, self.options, cluster)
        if turn != self.latest_turn:
            return warm_up.ensure(workload.title(), trial)
        # The cluster has just had this load in its other setting. Only the first turn of this
        # setting can reach code that is not compiled yet.
        return repetition > 1 or await_compiled(trial)

    def stop_kept(self, names: list[str] | None = None) -> None:
        """Stops some of the kept clusters, or all."""
        for name in list(self.kept) if names is None else names:
            cluster, _ = self.kept.pop(name)
            cluster.stop()
            keep_logs(self.data / name, self.options.out / "logs" / name)

    def note(self, repetition, contender, figure, measure):
        """Takes one figure and keeps it, or why it could not be taken."""
        calm = machine.await_calm(self.data) if figure in DELICATE else None
        load, begun = machine.load(), time.monotonic()
        try:
            values = measure()
        except FAILURES as failure:
            self.fail(contender, figure, repetition, failure)
            return
        self.runs.append({
            "repetition": repetition, "contender": contender.name, "figure": figure,
            "load_before": load, "calm_before": calm,
            "took_s": round(time.monotonic() - begun, 1), "values": values,
        })
        if "warning" in values:
            self.fail(contender, figure, repetition, values["warning"])
        shown = [f"{measure.title} {number(values[measure.key], measure.digits)} {measure.unit}"
                 for measure in MEASURES
                 if measure.figure == figure and values.get(measure.key) is not None]
        say(f"[{repetition}] {contender.name} {figure}: {', '.join(shown)}")

    def fail(self, contender, figure, repetition, failure):
        """Keeps and tells a failure; the run goes on without."""
        text = str(failure) if str(failure) else type(failure).__name__
        if isinstance(failure, KeyError):
            text = f"the result has no {failure}"
        say(f"{contender.name}{f' {figure}' if figure else ''}: {text}")
        self.failures.append({
            "contender": contender.name, "figure": figure, "repetition": repetition,
            "problem": text,
        })

    def save(self):
        """Writes what was found so far."""
        if self.runs:
            write(self.results(), self.options.out)

    def summary(self) -> dict:
        """The spreads and ratios. Each figure has the reference among the systems that ran it."""
        summary = {}
        for figure in dict.fromkeys(run["figure"] for run in self.runs):
            runs = [run for run in self.runs if run["figure"] == figure]
            summary |= summarize(runs, MEASURES, reference({run["contender"] for run in runs}))
        return summary

    def results(self):
        """All that was found, as it is written to results.json."""
        return {
            "version": 1,
            "started": self.started,
            "took_s": round(time.monotonic() - self.begun),
            "machine": machine.describe(self.data),
            "options": self.options.as_json(),
            "contenders": self.described,
            "runs": self.runs,
            "summary": self.summary(),
            "failures": self.failures,
        }


def keep_logs(place, kept):
    """Keeps what servers and loads wrote to their logs, up to a size."""
    kept.mkdir(parents=True, exist_ok=True)
    for log in place.glob("*.log"):
        if log.stat().st_size <= LOG_BYTES_MAX:
            shutil.copy(log, kept)


def number(value, digits):
    """A value, or the ends of several, for eyes."""
    if isinstance(value, list):
        return f"{min(value):,.{digits}f} to {max(value):,.{digits}f}"
    return f"{value:,.{digits}f}"
