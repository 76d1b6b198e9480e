"""A queue's identity, progress, limits and dead letters at a second site."""

import pytest
from harness.processes import TIMEOUT_S, wait_until

from .peers import assert_stays

pytestmark = pytest.mark.tidelog_only

JOBS = "queue create jobs --no-dead-letter-queue"


def test_a_failover_repeats_no_job_that_was_acked_behind_an_unfinished_one(east, west):
    east.run(f"{JOBS} --lease 10m", "queue config jobs --set length_max=3")
    east.run("queue send jobs unfinished")
    wait_until(lambda: east.admin.amqp.basic_get("jobs")[0], "the lease")
    for _ in range(2):
        east.run("queue send jobs done done", "queue receive jobs -n 2")
    west.follow()
    west.fail_over()
    assert west.receive("jobs") == ["unfinished"]
    assert west.drops("jobs") == {}


def test_drop_head_evicts_only_once_new_records_exceed_the_limit(east, west):
    east.run(JOBS, "queue config jobs --set length_max=3", "queue send jobs a b c")
    west.follow()
    west.fail_over()
    west.run("queue send jobs d e f")
    assert_stays(lambda: west.drops("jobs"), {}, seconds=2)
    west.run("queue send jobs g")
    wait_until(lambda: west.drops("jobs") == {"maxlen": 4}, "the evictions")
    assert west.receive("jobs") == ["e", "f", "g"]


@pytest.mark.parametrize("ttls", [("--ttl 4s", ""), ("", "--ttl 4s")], ids=["queue", "record"])
def test_a_ttl_restarts_at_a_failover(east, west, ttls):
    east.run(f"{JOBS} {ttls[0]}")
    west.follow()
    east.run(f"queue send jobs taken expires {ttls[1]}")
    west.catch_up("jobs")
    west.run("mirror pause east")
    wait_until(lambda: east.drops("jobs"), "the expiry at the source")
    assert_stays(lambda: west.drops("jobs"), {}, seconds=1)
    west.fail_over()
    assert west.run("queue receive jobs") == "taken\n"
    assert sum(wait_until(lambda: west.drops("jobs"), "the expiry").values()) == 1


def test_a_ttl_restarts_at_a_promotion(east, west):
    east.run(f"{JOBS} --ttl 4s --lease 10m", "queue send jobs leased")
    wait_until(lambda: east.admin.amqp.basic_get("jobs")[0], "the lease")
    west.follow()
    assert_stays(lambda: west.drops("jobs"), {}, seconds=4)
    west.promote()
    assert west.receive("jobs") == ["leased"]


@pytest.mark.parametrize("is_standby_down", [False, True])
def test_deleted_recreated_and_rewound_queues_are_followed(east, west, is_standby_down):
    east.run("topic create orders -p 1")
    east.produce("orders", "abc")
    for queue in ("deleted", "same", "ordered", "rewound"):
        east.run(f"queue create {queue} --topic orders --no-dead-letter-queue")
        east.run(f"queue receive {queue} -n 3")
    west.follow()
    if is_standby_down:
        west.kill()
    east.run("queue delete deleted", "queue seek rewound --to start")
    for queue, flags in [("same", ""), ("ordered", "--ordered")]:
        east.run(f"queue delete {queue}")
        east.run(f"queue create {queue} --topic orders --no-dead-letter-queue {flags}")
    if is_standby_down:
        west.recover()
    west.sync()
    west.fail_over()
    assert west.queues() == {"same", "ordered", "rewound"}
    for queue in west.queues():
        assert west.run(f"queue receive {queue} -n 3").split() == ["a", "b", "c"], queue


@pytest.mark.parametrize("has_arrived", [False, True])
def test_a_rejected_job_is_finished_only_once_its_dead_letter_has_arrived(east, west, has_arrived):
    east.run("queue create jobs", "queue send jobs poison")
    west.follow()
    # The mirror cannot read past an open transaction.
    producer = east.transact("jobs.dlq", "aborted")
    east.reject("jobs")
    assert east.count_set_aside("jobs") == 0
    west.sync()
    if has_arrived:
        producer.abort_transaction(TIMEOUT_S)
        wait_until(lambda: west.consume("jobs.dlq"), "the dead letter")
        west.sync()
    west.fail_over()
    expected = ([], ["poison"]) if has_arrived else (["poison"], [])
    assert (west.receive("jobs"), west.receive("jobs.dlq")) == expected


def test_progress_waits_for_a_dead_letter_that_an_exchange_routes(east, west):
    east.run("queue create failed", "exchange create dead --type fanout")
    east.run("exchange bind dead --queue failed")
    east.admin.amqp.queue_declare(
        "jobs", durable=True, arguments={"x-dead-letter-exchange": "dead"}
    )
    east.run("queue send jobs poison")
    west.follow()
    east.transact("failed", "open")
    east.reject("jobs")
    assert east.count_set_aside("jobs") == 0
    west.sync()
    west.fail_over()
    assert west.receive("jobs") == ["poison"]
