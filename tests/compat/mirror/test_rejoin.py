"""`rejoin` proves that the histories agree, and keeps what only this site has."""

import shutil

import pytest
from harness.processes import wait_until

from .peers import assert_stays

pytestmark = pytest.mark.tidelog_only

FAIL_OVER = "mirror failover east --all"


def recopy(east, topic):
    """Checks that a plain rejoin refuses the topic and keeps its records."""
    before = east.consume(topic)
    refusal = east.error("mirror rejoin west --all")
    assert topic in refusal and "--recopy" in refusal
    assert east.consume(topic) == before
    east.rejoin("--recopy")
    east.catch_up(topic)
    east.promote()
    assert east.consume(topic) == east.source.consume(topic)


def add_store(site, folder):
    folder.mkdir()
    site.reconfigure(f'remote.url = "file://{folder}"')


@pytest.mark.parametrize("written", ["X", "XY", "XYZ"], ids=["shorter", "equal", "longer"])
def test_other_records_on_an_older_disk_are_refused_and_saved(east, west, tmp_path, written):
    east.run("topic create orders -p 1")
    east.produce("orders", "ab")
    east.kill()
    shutil.copytree(east.data_dir, tmp_path / "snapshot")
    east.recover()
    east.produce("orders", "cd")
    west.follow()
    west.fail_over()
    west.produce("orders", "e")
    shutil.rmtree(east.data_dir)
    (tmp_path / "snapshot").rename(east.data_dir)
    east.recover()
    east.produce("orders", written)
    recopy(east, "orders")
    assert "".join(east.consume("orders.diverged")).endswith(written)


@pytest.mark.slow
def test_a_restored_topic_with_other_records_is_refused_and_saved(east, west, tmp_path):
    add_store(east, tmp_path / "store")
    east.run("topic create orders -p 1 -c remote.storage.enable=true")
    east.produce("orders", "ab")
    east.run("remote flush orders")
    east.produce("orders", "cd")
    west.follow()
    west.fail_over()
    shutil.rmtree(east.data_dir)
    east.recover()
    east.run("cluster restore --take-over")
    east.produce("orders", "X")
    recopy(east, "orders")
    assert east.consume("orders.diverged")[-1] == "X"


@pytest.mark.parametrize("was_copied", [True, False])
def test_another_topic_of_the_same_name_is_refused_and_saved(east, west, was_copied):
    create = "queue create jobs --no-dead-letter-queue"
    east.run("topic create orders -p 1")
    if was_copied:
        east.run(create, "queue send jobs old")
    west.follow()
    west.run(FAIL_OVER)
    if was_copied:
        west.run("queue delete jobs")
    else:
        east.run(create, "queue send jobs old")
    west.run(create, "queue send jobs new")
    recopy(east, "jobs")
    assert (east.receive("jobs"), east.consume("jobs.diverged")) == (["new"], ["old"])


def test_an_uncopied_message_id_does_not_suppress_the_resend(east, west):
    east.run("queue create jobs --dedup-window 1d --no-dead-letter-queue")
    west.follow()
    west.run(FAIL_OVER, "queue send jobs other", "queue receive jobs")
    east.run("queue send jobs pay --id 7")
    recopy(east, "jobs")
    east.run("queue send jobs pay --id 7")
    assert east.receive("jobs") == ["pay"]


@pytest.mark.parametrize("config", ["cleanup.policy=compact", "key.index=true"])
def test_uncopied_records_are_refused_if_the_other_site_reads_by_key(east, west, config):
    east.run("topic create state -p 1")
    west.follow()
    west.run(FAIL_OVER, f"topic config state --set {config}")
    east.produce("state", "a", "-k key")
    recopy(east, "state")
    assert east.consume("state.diverged") == ["a"]


def test_each_recopy_keeps_the_sites_configs_and_the_earlier_saved_records(east, west, tmp_path):
    add_store(east, tmp_path / "store")
    east.run("topic create state -p 1 -c cleanup.policy=compact -c remote.storage.enable=true")
    west.follow("--topics state")
    for value in "ab":
        west.run(FAIL_OVER)
        east.produce("state", value, "-k key")
        recopy(east, "state")
        assert east.config("state", "remote.storage.enable") == "true"
        west.rejoin()
    assert (east.consume("state.diverged"), east.consume("state.diverged-2")) == (["a"], ["b"])


def test_what_only_this_site_has_stays(east, west):
    east.run("topic create orders -p 1")
    east.produce("orders", "ab")
    west.follow()
    west.run(FAIL_OVER)
    east.run("topic create returns -p 1", "queue create work --topic orders --no-dead-letter-queue")
    east.run("exchange create news --type fanout", "exchange bind news --queue work")
    east.produce("returns", "r")
    east.commit("view", "orders", 1)
    east.register("returns-value", "reason")
    user = east.new_user("--produce returns")
    assert "returns" in str(east.rejoin()["warnings"])
    east.sync()
    east.promote()
    assert east.consume("returns") == ["r"]
    assert east.admin.publish("news", "", "c")
    assert east.receive("work") == ["a", "b", "c"]
    assert east.committed("view", "orders") == 1
    assert east.registry("/subjects") == ["returns-value"]
    user.run("produce returns", "s\n")


@pytest.mark.parametrize("history", ["uncopied", "trimmed"])
def test_records_that_only_this_site_has_stay_until_their_loss_is_accepted(east, west, history):
    east.run("topic create ledger -p 1 -c retention.ms=-1")
    east.produce("ledger", "ab")
    west.follow()
    west.run(FAIL_OVER)
    if history == "uncopied":
        east.produce("ledger", "c")
    else:
        west.run("topic trim ledger --before 1")
    kept = [*east.consume("ledger"), "d"]
    west.produce("ledger", "d")
    assert "ledger" in str(east.rejoin()["warnings"])
    east.catch_up("ledger")
    west.run("topic trim ledger --before end")
    west.run("topic config ledger --set retention.ms=1000 --set cleanup.policy=compact,delete")
    east.sync()
    assert_stays(lambda: east.consume("ledger"), kept)
    policy = lambda: [east.config("ledger", name) for name in ("retention.ms", "cleanup.policy")]
    assert policy() == ["-1", "delete"]

    east.run("mirror accept west history:ledger")
    east.sync()
    wait_until(lambda: east.consume("ledger") == [], "the trim")
    assert policy() == ["1000", "compact,delete"]


@pytest.mark.slow
def test_trims_are_followed_once_retention_has_removed_the_uncopied_records(east, west):
    east.run("topic create ledger -p 1 -c retention.ms=8000")
    west.follow()
    west.run(FAIL_OVER)
    east.produce("ledger", "a")
    assert "ledger" in str(east.rejoin()["warnings"])
    wait_until(lambda: east.consume("ledger") == [], "retention")
    west.run("topic config ledger --set retention.ms=-1")
    east.sync()
    west.produce("ledger", "bc")
    east.catch_up("ledger")
    last = west.run("consume ledger --from -1 --until end -f %o")
    west.run(f"topic trim ledger --before {last}")
    wait_until(lambda: east.consume("ledger") == ["c"], "the trim")


def test_the_new_mirror_inherits_own_retention(east, west):
    east.run("topic create ledger -p 1 -c retention.ms=-1")
    east.produce("ledger", "ab")
    west.follow("--topics ledger --own-retention")
    west.run(FAIL_OVER)
    east.rejoin()
    west.run("topic config ledger --set retention.ms=1000", "topic trim ledger --before end")
    east.sync()
    assert_stays(lambda: east.consume("ledger"), ["a", "b"])
    assert east.config("ledger", "retention.ms") == "-1"


@pytest.mark.parametrize("first", ["mirror promote east orders", "mirror promote east --all"])
def test_a_rejoin_in_two_steps_ends_with_all_settings(east, west, first):
    east.run("topic create orders returns -p 1")
    east.new_user("--produce orders", name="shop")
    west.follow()
    west.run(first)
    assert "no schemas, users or ACLs" in east.stderr("mirror rejoin west orders")
    west.promote()
    west.run("user delete shop")
    east.rejoin()
    west.run("topic create later -p 1")
    schema = west.register("later-value", "field")
    east.promote()
    assert "later" in east.names("topic")
    assert "shop" not in east.names("user")
    assert east.field(schema) == "field"
