"""A restored queue repeats the jobs whose output may be lost."""

import pytest

from .sites import TIERED
from .test_losses import LAZY

pytestmark = pytest.mark.tidelog_only


@pytest.mark.parametrize(
    ("is_output_uploaded", "flags", "expected"),
    [
        (False, [], ["late", "ready"]),
        (False, ["--rewind-groups=false"], ["ready"]),
        (True, [], ["ready"]),
    ],
)
def test_a_queue_repeats_only_the_jobs_that_were_unfinished_at_the_complete_time(
    new_site, directory, is_output_uploaded, flags, expected
):
    with new_site(directory, size=1) as lost:
        config = lost.folder / "broker1.toml"
        config.write_text(config.read_text().replace('delete_after = "2s"', 'delete_after = "1h"'))
        lost.restart(1)
        sink = lost.topic(LAZY)
        lost.cli.run("queue", "create", "jobs")
        lost.configure("jobs", TIERED | LAZY)
        lost.cli.run("queue", "send", "jobs", "early", "late", "ready")
        assert lost.cli.run("queue", "receive", "jobs", "--wait", "20s") == "early\n"
        lost.cli.run("remote", "flush")
        lost.fill(sink, 1)
        assert lost.cli.run("queue", "receive", "jobs", "--wait", "20s") == "late\n"
        lost.cli.run("remote", "flush", *([] if is_output_uploaded else ["jobs"]))
    with new_site(directory, size=1) as new:
        new.cli.run("cluster", "restore", "-y", *flags)
        assert len(new.cli.consume(sink)) == int(is_output_uploaded)
        assert new.cli.run("queue", "receive", "jobs", "-n", 3, "--wait", "5s").split() == expected
