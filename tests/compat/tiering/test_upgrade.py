"""A bucket of an earlier release is restored, and continued after an upgrade."""

import os
from pathlib import Path

import pytest
from harness.processes import wait_until
from harness.records import numbered

from .sites import Tiered

RELEASED = os.environ.get("TIDELOG_E2E_RELEASED", "")

pytestmark = [
    pytest.mark.tidelog_only,
    pytest.mark.slow,
    pytest.mark.skipif(not RELEASED, reason="needs an earlier release in TIDELOG_E2E_RELEASED"),
]


def test_an_old_bucket_restores_whole_and_is_continued(new_site, directory, tmp_path):
    def restore(site, *flags):
        site.cli.run("cluster", "restore", "-y", *flags)
        assert site.rdkafka.committed("billing", topic) == {0: 17}
        assert site.cli.consume(empty) == []
        return site.cli.consume(topic)

    with Tiered(directory, tmp_path, Path(RELEASED).resolve()) as old:
        empty, topic = old.topic(), old.evicted_topic()
        old.rdkafka.commit("billing", topic, 17)
        with new_site(directory, size=1) as drill:
            wait_until(lambda: (it := drill.preview()) and "groups: 1" in it["summary"], "offsets")
            lost = drill.preview()["cluster_id"]
            # The commit may be newer than the backup's complete time.
            assert restore(drill, "--rewind-groups=false") == numbered(500)
        old.binary = drill.binary
        old.cli.command[0] = drill.binary
        for broker in old.ids:
            old.restart(broker)
            old.fill(topic, 100, 400 + 100 * broker)
            old.cli.run("remote", "flush")
        old.cli.run("cluster", "finalize-upgrade", "-y")
        old.fill(topic, 100, 800)
        old.wait_for_eviction(topic, 600)
        assert old.check("--read")["problems"] == []
    with new_site(directory, size=1) as new:
        assert restore(new, "--cluster", lost, "--take-over") == numbered(900)
