"""Clusters that have an object store, and a load for them."""

import json
import time
from threading import Event, Thread

from harness.processes import TIMEOUT_S, run, wait_until
from harness.records import numbered
from mirror.secured import SecuredSite
from mirror.sites import Site

GAP = 10**9
SEGMENT_BYTES = 16 << 10
FIRST_SEGMENT = f"{0:020}.log"
TIERED = {
    "remote.storage.enable": "true",
    "remote.upload.interval.ms": "500",
    "segment.bytes": str(SEGMENT_BYTES),
    "local.retention.bytes": str(SEGMENT_BYTES),
}
DOWNLOADED = "tidelog_remote_downloaded_bytes_total"


class Tiered(Site):
    def __init__(self, store, *args, settings="", **more):
        super().__init__(*args, **more)
        self.store = store
        self.settings = settings

    def topic(self, config=None, **more):
        return self.rdkafka.create_topic(config=TIERED | (config or {}), **more)

    def topic_id(self, topic):
        return self.cli.query("topic", "describe", topic)[0]["id"]

    def configure(self, topic, config):
        self.cli.run("topic", "config", topic, "-y", *(f"--set={k}={v}" for k, v in config.items()))

    def fill(self, topic, count=500, start=0):
        self.rdkafka.produce(topic, numbered(count, start), batch_num_messages=20)

    def evicted_topic(self, config=None):
        """A topic with `numbered(500)`, of which the brokers have only the end."""
        topic = self.topic(config)
        for start in (0, 100, 200):
            self.fill(topic, 300 if start == 200 else 100, start)
            self.cli.run("remote", "flush", topic)
        self.wait_for_eviction(topic, 250)
        # That status is the leader's. A follower evicts later, and may become the leader.
        # It would also repair the objects whose records it still has.
        folders = [self._replica_dir(topic, broker) for broker in self.ids]
        # grep exits with 1 only if it has read every file and found no match.
        search = lambda: run(["grep", "-rlF", "value-199 ", *folders], check=False).returncode
        wait_until(lambda: search() == 1, "eviction on all brokers")
        return topic

    def status(self, topic):
        """The status of partition 0."""
        return self.cli.query("remote", "status", topic)["topics"][0]["partitions"][0]

    def wait_for(self, topic, condition, timeout=TIMEOUT_S):
        def find():
            status = self.status(topic)
            return status["local"] and condition(status) and status

        try:
            return wait_until(find, topic, timeout)
        except TimeoutError as error:
            raise AssertionError(self.status(topic)) from error

    def wait_for_eviction(self, topic, offset=1):
        return self.wait_for(
            topic,
            lambda it: it["local"]["start"] >= offset and it["remote"]["end"] == it["local"]["end"],
        )

    def wait_for_problem(self, topic, text):
        return self.wait_for(topic, lambda it: text in (it["problem"] or ""))

    def check(self, *args):
        done = run([*self.cli.command, "remote", "check", *args, "-o", "json"], check=False)
        assert done.stdout, done.stderr
        report = json.loads(done.stdout)["item"]
        assert done.returncode == (10 if report["problems"] else 0)
        return report

    def preview(self):
        """The preview of a restore, or None while the store has no complete backup."""
        # Run it only once: while the cluster runs, its backup can become incomplete again.
        command = [*self.cli.command, "cluster", "restore", "--dry-run", "-o", "json"]
        done = run(command, check=False)
        return json.loads(done.stdout)["item"] if done.returncode == 0 else None

    def file_sizes(self, topic, broker, suffix):
        folder = self._replica_dir(topic, broker)
        found = run(["find", folder, "-name", f"*{suffix}", "-printf", "%s\n"], check=False)
        return list(map(int, found.stdout.split()))

    def restart(self, *brokers):
        for broker in brokers:
            self.brokers[broker].kill()
            self.start(broker)
        self.wait_until_healthy()

    def _replica_dir(self, topic, broker):
        return self._data_dir(broker) / f"{self.topic_id(topic)}-0"

    def _settings(self, broker):
        return f"""{super()._settings(broker)}{self.store.settings()}\
remote.delete_after = "2s"
remote.offsets_every = "1s"
{self.settings}
"""


class SecuredTiered(Tiered, SecuredSite):
    pass


class Load(Thread):
    """Produces numbered values. `acked` has each one's value and time, by partition and offset."""

    def __init__(self, site, topic):
        super().__init__()
        self.acked = {}
        self.errors = []
        self._topic = topic
        self._producer = site.rdkafka.producer(
            enable_idempotence=True, reconnect_backoff_max_ms=200
        )
        self._is_done = Event()

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._is_done.set()
        self.join()

    def run(self):
        number = 0
        while not self._is_done.wait(0.01):
            number += 1
            self._producer.produce(self._topic, b"%0500d" % number, on_delivery=self._note)
            self._producer.poll(0)

    def finish(self):
        """Returns the values, all of which must have been acknowledged."""
        assert self._producer.flush(TIMEOUT_S) == 0
        assert self.errors == []
        return [value for _, (value, _) in sorted(self.acked.items())]

    def _note(self, error, message):
        if error:
            self.errors.append(error)
        else:
            self.acked[message.partition(), message.offset()] = message.value(), time.monotonic()
