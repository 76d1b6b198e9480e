"""The operator of a mirror, who repairs only what a command has named.

A report without a cause in the history is a fault too: otherwise, a mirror that stopped every copy
would pass. The file `operator.txt` has each command with its output.
"""

import json
import re
import time

from harness.grpcio import EARLIEST
from harness.processes import TIMEOUT_S, wait_until
from routes.brokers import ADMIN_TOKEN

from . import records, reports, topics
from .conflicts import CONTESTED

SELECTION = "--topics 'h.*' --users --acls"
ALL = f"--all --wait {TIMEOUT_S / 2:.0f}s -y"


class Mirror:
    """Copies the experiment's current site to `standby`."""

    def __init__(self, experiment, standby, name=None):
        self._experiment = experiment
        self._accepted = set()
        self.source = source = experiment.site
        self.standby = standby
        self.name = name or source.folder.name
        # The topics that both sites have created, and those among them that have records.
        self.namesakes = set()
        self.lacking = set()
        login = f'username = "admin", password = "{ADMIN_TOKEN}"'
        (standby.folder / f"sources/{self.name}.toml").write_text(f"""\
bootstrap = ["{source.address("kafka")}"]
tidelog.bootstrap = ["{source.address("client")}"]
sasl = {{ mechanism = "PLAIN", {login} }}
registry = {{ url = "http://{source.address("registry")}", {login} }}
""")

    def run(self, command, flags="", check=True):
        line = f"mirror {command} {self.name} {flags} -o json"
        started = time.monotonic()
        done = self.standby.admin.run(line, check=False)
        outcome = f"exit code {done.returncode} after {time.monotonic() - started:.1f} s"
        with (self._experiment.folder / "operator.txt").open("a") as log:
            print(f"$ {line}: {outcome}\n{done.stderr}", *done.stdout.split(), file=log)
        assert not (check and done.returncode), f"{line}: {done.stderr}"
        return done

    def create(self, flags=""):
        """Returns the result for each existing topic by name."""
        (done,) = _items(self.run("create", f"{SELECTION} {flags} -y"))
        return {topic["name"]: topic["result"] for topic in done["existing"]}

    def verify(self):
        """Compares the sites, after a pass that copies everything but records."""
        return self.run("verify", check=False)

    def synchronize(self):
        """Waits until everything has arrived from a source that no client changes."""
        incomplete = []

        def verify_complete_copies():
            incomplete[:] = self._incomplete_topics()
            done = self.verify()
            return not self._repair(done) and not incomplete and done

        try:
            done = wait_until(verify_complete_copies, "complete copies", TIMEOUT_S / 2)
        except TimeoutError as error:
            raise TimeoutError(f"{error} of {incomplete}") from None
        if done.returncode:
            self._check_differences(done)
        reports.expect_alarms(self._experiment, self, self.lacking)

    def promote(self):
        began_ms = reports.now_ms()

        def attempt():
            done = self.run("promote", f"{ALL} {self._consent()}", check=False)
            assert not done.returncode or self._repair(done), done.stderr
            return not done.returncode and done

        done = wait_until(attempt, "the promotion", 2 * TIMEOUT_S)
        self._check_report(done, began_ms, losses=[], groups_ahead=[])
        for name in self._copies().keys() - self.source.topics().keys():
            if not is_named(name, done.stderr):
                self._experiment.report("partitions", "deleted, but promoted unnamed", name)
            self.delete_copy(name)

    def fail_over(self, synchronized_ms):
        if self.lacking:
            refusal = self.run("failover", ALL, check=False).stderr
            for name in self.lacking:
                if f"topic:{name}" not in refusal.partition("--accept")[2].split():
                    self._experiment.report("records", "left behind without consent", name)
        done = self.run("failover", f"{ALL} {self._consent()}")
        self._check_report(done, synchronized_ms - reports.STALENESS_MS, groups_ahead=[])

    def rejoin(self):
        """Returns the result for each topic by name, and the warnings."""
        done = first = self.run("rejoin", ALL, check=False)
        if done.returncode:
            assert "--recopy" in done.stderr, done.stderr
            done = self.run("rejoin", f"{ALL} --recopy")
        (report,) = _items(done)
        warnings = [*_items(first)[0]["warnings"], *report["warnings"]]
        return {topic["name"]: topic for topic in report["topics"]}, warnings

    def delete_copy(self, name):
        self.standby.call("DeleteTopics", topics=[name])

    def trimmed_copies(self):
        """Returns the names of the copies whose log starts later than the source's."""
        originals = self.source.topics()
        return {
            name
            for name, copy in self._copies().items()
            if name in originals
            for partition, (start, _) in zip(
                copy.partitions, self._bounds(originals[name]), strict=False
            )
            if partition.log.start > start
        }

    def _consent(self):
        return " ".join(f"--accept topic:{name}" for name in self.lacking)

    def _check_report(self, done, since_ms, **expected):
        report = self._experiment.last_report = _items(done)[0]["report"]
        stored = _items(self.run("status"))[0]["reports"]
        expected["topics_left_behind"] = self.namesakes
        reports.check(self._experiment, report, stored, since_ms, **expected)
        for name in self.namesakes:
            self.delete_copy(name)

    def _copies(self):
        (mirror,) = self.standby.call("DescribeMirrors", name=self.name).mirrors
        return {topic.name: topic for topic in mirror.topics}

    def _incomplete_topics(self):
        copies = self._copies()
        originals = self.source.topics()
        incomplete = list(copies.keys() ^ originals.keys() - self.namesakes)
        for name in copies.keys() & originals.keys():
            copy = copies[name]
            bounds = [(each.log.start, each.log.end) for each in copy.partitions]
            expected = self._bounds(originals[name])
            if copy.source_topic_id != originals[name].id or bounds != expected:
                incomplete.append(f"{name} (has {bounds} of {expected})")
        return incomplete

    def _bounds(self, topic):
        def look_up(spec):
            numbers = range(len(topic.partitions))
            items = [{"topic": topic.name, "partition": each, "spec": spec} for each in numbers]
            results = self.source.call("ListOffsets", items=items).results
            return [result.found.offset for result in results]

        return list(zip(look_up(EARLIEST), look_up(records.LATEST), strict=True))

    def _repair(self, done):
        """Follows the output of a command and of `mirror status`. Returns whether it has acted."""
        status = self.run("status")
        output = done.stderr + status.stdout
        consents = set(re.findall(r"history:h[\w.-]*\w", output)) - self._accepted
        if consents:
            self.run("accept", f"{' '.join(consents)} -y")
            self._accepted |= consents
        originals = self.source.topics()
        stale = []
        for name, copy in self._copies().items():
            original = originals.get(name)
            is_gone = not original or original.id != copy.source_topic_id
            if copy.state == "stopped" or (
                is_gone and (copy.problem or is_named(name, done.stderr))
            ):
                stale.append(name)
                if not is_gone and not drops_tombstones_at_once(original):
                    self._experiment.report("records", "stopped copy", f"{name}: {copy.problem}")
        for name in stale:
            self.delete_copy(name)
        return bool(consents or stale)

    def _check_differences(self, done):
        """Only the state that both sites have changed may differ."""
        (status,) = _items(self.run("status"))
        named = [item for item in status.get("left_out", []) if item["difference"]]
        for item in named:
            if CONTESTED not in item["description"] and item["topic"] not in self.namesakes:
                self._experiment.report(item["kind"], "mirror verify", item["description"])
        unequal = [partition for partition in _items(done) if partition["difference"]]
        for partition in unequal:
            self._experiment.report("records", "mirror verify", str(partition))
        if not named and not unequal:
            self._experiment.report("mirrors", "mirror verify", done.stderr)


def is_named(name, text):
    return bool(re.search(rf"\b{re.escape(name)}(?![.-]?\w)", text))


def drops_tombstones_at_once(topic):
    return topics.own_configs(topic).get("delete.retention.ms") == "1"


def _items(done):
    output = json.loads(done.stdout or "{}")
    return [output["item"]] if "item" in output else output.get("items", [])
