"""Sources and targets of mirrors."""

import json
import re
from functools import cached_property
from pathlib import Path

from harness.clusters import Kafka, Tidelog
from harness.processes import TIMEOUT_S, run, wait_until
from harness.rdkafka import Rdkafka, to_record, unique
from harness.transactions import read_all

GAP = 100_000_000


class WithClients:
    """Gives a cluster clients, which close with it."""

    @cached_property
    def rdkafka(self):
        return Rdkafka(self.bootstrap, {"log_level": 0, **self.client_config})

    def __exit__(self, *_):
        self.rdkafka.close()
        super().__exit__()

    def records(self, topic):
        """The committed records, by partition and offset, with the type of their timestamps."""
        messages = read_all(self.rdkafka, topic)
        found = {(m.partition(), m.offset()): (to_record(m), m.timestamp()[0]) for m in messages}
        assert len(found) == len(messages)
        return found

    def offsets(self, topic):
        return sorted(offset for _, offset in self.records(topic))

    def transact(self, topic, *values):
        """Returns the producer, whose transaction is still open."""
        producer = self.rdkafka.producer(
            transactional_id=unique("id"), transaction_timeout_ms=300_000
        )
        producer.init_transactions(TIMEOUT_S)
        producer.list_topics(topic, TIMEOUT_S)
        producer.begin_transaction()
        for value in values:
            producer.produce(topic, value, value, partition=0)
        assert producer.flush(TIMEOUT_S) == 0
        return producer

    def source_file(self):
        return f"bootstrap = {list(self.addresses.values())}\n"


class Source(WithClients, Kafka):
    def segment(self, topic):
        """The first segment file of partition 0 on broker 1."""
        return min((self._data_dir(1) / f"{topic}-0").glob("*.log"))

    def _overrides(self, broker):
        return f"""\
transaction.state.log.replication.factor={len(self.ids)}
transaction.state.log.min.isr={len(self.ids) // 2 + 1}
transaction.state.log.num.partitions=2
transaction.max.timeout.ms=3600000
log.cleaner.backoff.ms=200
log.cleaner.dedupe.buffer.size=16000000
auto.create.topics.enable=false
"""


class Site(WithClients, Tidelog):
    def source_file(self):
        text = f"{super().source_file()}[tidelog]\nbootstrap = {list(self.listeners['client'].values())}\n"
        if "registry" in self.listeners:
            text += f'[registry]\nurl = "http://{self.listeners["registry"][1]}"\n'
        return text

    def add_source(self, text):
        name = unique("mirror")
        (self.folder / f"{name}.toml").write_text(text)
        return Mirror(self, name)

    def mirror(self, source, topics, *flags):
        """Creates a mirror, and waits for its topics."""
        mirror = self.add_source(source.source_file())
        names = mirror.run("create", "--topics", topics, *flags)["topics"]
        for name in names:
            mirror.wait_for(name, lambda it: all(p["log"] for p in it["partitions"]))
        return mirror

    def warnings(self):
        done = run([*self.cli.command, "cluster", "health", "-o", "json"], check=False)
        return "\n".join(json.loads(done.stdout)["item"]["warnings"])

    def _settings(self, broker):
        return f"""{super()._settings(broker)}\
mirror.sources_dir = "{self.folder}"
storage.clean_every = "500ms"
groups.coordinators = 2
"""


class Mirror:
    def __init__(self, site, name):
        self.site = site
        self.name = name

    def run(self, action, *args):
        return self.site.cli.query("mirror", action, self.name, *args, "-y")

    def error(self, action, *args):
        return self.site.cli.error("mirror", action, self.name, *args, "-y")

    def wait_for(self, topic, condition, timeout=TIMEOUT_S):
        """Returns the status of `topic` once it meets the condition."""

        def find():
            topics = self.run("status")["topics"]
            return next((it for it in topics if it["name"] == topic and condition(it)), None)

        try:
            return wait_until(find, topic, timeout)
        except TimeoutError as error:
            raise AssertionError(self.run("status")) from error

    def wait_for_end(self, topic, end):
        """Returns the status of partition 0."""
        is_there = lambda it: (it["partitions"][0]["log"] or {}).get("end") == end
        return self.wait_for(topic, is_there)["partitions"][0]

    def wait_for_problem(self, topic, state, text):
        self.wait_for(topic, lambda it: it["state"] == state and text in (it["problem"] or ""))

    def pause(self):
        """Returns when every broker knows of the pause."""
        self.run("pause")
        binary, _, _, *login = self.site.cli.command
        for address in self.site.listeners["client"].values():
            run([binary, *login, "-b", address, "mirror", "status"])


def code_blocks(page, replacements):
    """The code on a page of the manual, from the heading after # on, with real addresses and paths."""
    page, _, heading = page.partition("#")
    text = (Path(__file__).parents[3] / "docs" / page).read_text()
    text = text[text.index(f"# {heading}") :]
    for example, actual in replacements.items():
        text = text.replace(example, str(actual))
    return re.findall(r"^```\w+\n(.*?)^```", text, re.MULTILINE | re.DOTALL)
