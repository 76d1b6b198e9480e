"""Groups' offsets and configs at a second site, and the rewind of a failover."""

import pytest
from confluent_kafka.admin import ConfigResource
from harness.processes import wait_until
from harness.rdkafka import result

from .peers import assert_stays

pytestmark = pytest.mark.tidelog_only


@pytest.fixture(autouse=True)
def topics(east):
    east.run("topic create input output -p 1")
    east.produce("input", "abcde")


@pytest.mark.parametrize("mirror", ["running", "restarted", "recreated", "rejoined"])
def test_rewound_and_deleted_offsets_are_followed(east, west, mirror):
    groups = ("rewound", "deleted", "unsubscribed")
    for group in groups:
        east.commit(group, "input", 4)
    east.commit("unsubscribed", "output", 0)
    west.follow()
    assert [west.committed(group, "input") for group in groups] == [4, 4, 4]
    active, standby = east, west
    if mirror == "restarted":
        west.kill()
    elif mirror == "recreated":
        west.delete_mirror()
    elif mirror == "rejoined":
        west.promote()
        active, standby = west, east
    active.commit("rewound", "input", 2)
    active.run("group delete deleted", "group delete-offsets unsubscribed --topic input")
    resume = {"restarted": west.recover, "recreated": west.follow, "rejoined": east.rejoin}
    if mirror in resume:
        resume[mirror]()
    standby.sync()
    standby.fail_over()
    assert [standby.committed(group, "input") for group in groups] == [2, None, None]


def test_a_share_groups_config_is_copied_and_deleted(east, west):
    name = "share.auto.offset.reset"
    describe = lambda: west.rdkafka.admin.describe_configs([ConfigResource("group", "workers")])
    east.configure_group("workers", name, "earliest")
    west.follow()
    assert result(describe())[name].value == "earliest"
    east.configure_group("workers", name, None)
    west.promote()
    assert result(describe())[name].value == "latest"


def process(site, values, offset):
    site.produce("output", values)
    site.commit("job", "input", offset)


def hold_output_back(east, west):
    """The standby gets the job's offset 4, but only its output up to offset 2."""
    process(east, "AB", 2)
    west.follow()
    # A later pass finds that the copies are complete up to the time of the first one.
    assert_stays(lambda: west.sync().returncode, 0, seconds=2)
    east.transact("output", "open")
    process(east, "CD", 4)
    west.sync()
    wait_until(lambda: west.committed("job", "input") == 4, "the offset")


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_rewound_group_repeats_the_input_whose_output_is_missing(east, west, is_restarted):
    hold_output_back(east, west)
    if is_restarted:
        east.kill()
        west.kill()
        west.recover()
    west.fail_over()
    assert west.consume("output") == ["A", "B"]
    assert west.consume("input", "-g job") == ["c", "d", "e"]


def test_a_failover_without_the_rewind_names_the_group_and_keeps_its_offsets(east, west):
    hold_output_back(east, west)
    east.kill()
    west.run("mirror failover east --all --dry-run")
    assert "job may skip input" in west.stderr("mirror failover east --all --rewind-groups=false")
    assert west.committed("job", "input") == 4


def test_a_failover_fails_until_a_running_group_is_rewound(east, west):
    hold_output_back(east, west)
    east.kill()
    consumer = west.rdkafka.consumer("job")
    consumer.subscribe(["output"])
    wait_until(lambda: consumer.poll(0.1) or consumer.assignment(), "the assignment")
    assert "not rewound: job" in west.error("mirror failover east --all")
    consumer.close()
    west.run("mirror failover east --all")
    assert west.committed("job", "input") == 2


def test_a_group_is_rewound_to_the_log_start_if_the_copies_were_never_complete(east, west):
    east.run("topic trim input --before 1")
    east.transact("output", "open")
    process(east, "BCD", 4)
    west.run("mirror create east --topics '.*' --groups job")
    west.catch_up("input")
    wait_until(lambda: west.committed("job", "input") == 4, "the offset")
    west.fail_over()
    assert west.committed("job", "input") == 1


def test_complete_copies_rewind_no_group(east, west):
    process(east, "ABCD", 4)
    west.follow()
    preview = lambda: west.stderr("mirror failover east --all --dry-run")
    wait_until(lambda: "goes back" not in preview(), "complete copies")
    west.fail_over()
    assert west.committed("job", "input") == 4


@pytest.mark.parametrize("path", ["promote", "failover", "restore", "import"])
def test_a_stopped_group_still_reads_an_added_partition_from_its_start(east, west, tmp_path, path):
    (tmp_path / "store").mkdir()
    if path == "restore":
        for site in (east, west):
            site.reconfigure(f'remote.url = "file://{tmp_path / "store"}"')
        east.run("topic config input --set remote.storage.enable=true")
    east.consume("input", "-g billing")
    east.run("topic add-partitions input --total 2")
    east.produce("input", "x", "-p 1")
    if path == "restore":
        east.run("remote flush")
        cluster = east.query("cluster info")["cluster_id"]
        east.kill()
        west.run(f"cluster restore --cluster {cluster} --take-over")
    elif path == "import":
        backup = east.admin.run("topic export input --to -").stdout
        west.run("topic import -", stdin=backup)
    else:
        west.run("mirror create east --topics input")
        wait_until(lambda: west.names("topic") and len(west.consume("input")) == 6, "the records")
        west.sync()
        west.run(f"mirror {path} east --all")
    assert west.consume("input", "-g billing --from end") == ["x"]
