"""A schema id names one schema at both sites."""

import pytest

from .peers import SCHEMA_GAP

pytestmark = pytest.mark.tidelog_only

SUBJECT = "orders-value"
DELETE = (f"schema delete {SUBJECT}", f"schema delete {SUBJECT} --permanent")


@pytest.fixture(autouse=True)
def first_schema(east, west):
    east.run("topic create orders -p 1")
    assert east.register(SUBJECT, "first") == 1
    west.follow()


def ids(site, subject, query=""):
    path = f"/subjects/{subject}/versions"
    versions = site.registry(path + query) or []
    return [site.registry(f"{path}/{version}{query}")["id"] for version in versions]


def test_an_uncopied_id_keeps_its_meaning_through_a_failover_and_a_failback(east, west):
    west.run("mirror pause east")
    paid = east.register(SUBJECT, "paid")
    west.fail_over()
    west.restart()
    refunded = west.register(SUBJECT, "refunded")
    assert refunded > SCHEMA_GAP
    assert west.field(paid) is None

    east.recover()
    east.rejoin()
    east.promote()
    assert (east.field(paid), east.field(refunded)) == ("paid", "refunded")
    assert (ids(east, SUBJECT), ids(east, f"{SUBJECT}.diverged")) == ([1, refunded], [paid])
    assert east.register(SUBJECT, "next") > refunded
    west.rejoin()
    west.run("mirror verify east")
    assert west.field(paid) == "paid"


def test_a_local_registration_leaves_the_next_ids_to_the_source(east, west):
    local = west.register("local", "local")
    assert local > SCHEMA_GAP
    remote = east.register("remote", "remote")
    west.promote()
    assert (west.field(local), west.field(remote)) == ("local", "remote")


def test_a_promotion_skips_beyond_an_id_that_the_source_has_deleted(east, west):
    last = east.register("gone", "gone")
    east.run("schema delete gone", "schema delete gone --permanent")
    west.promote()
    assert west.register(SUBJECT, "next") == last + SCHEMA_GAP + 1


def test_both_sites_can_register_after_a_planned_promotion(east, west):
    west.promote()
    paid, refunded = east.register("left", "paid"), west.register(SUBJECT, "refunded")
    east.rejoin()
    east.promote()
    assert (east.field(paid), east.field(refunded)) == ("paid", "refunded")


def test_a_version_that_only_the_standby_has_is_named(west):
    west.register(SUBJECT, "own")
    assert f"version 2 of subject {SUBJECT} exists only here" in west.sync().stderr


def test_the_settings_of_a_subject_without_versions_are_copied_and_reset(east, west):
    east.run("schema config planned --compatibility full")
    west.sync()
    assert west.registry("/config/planned") == {"compatibilityLevel": "FULL"}
    east.run("schema config planned --reset")
    west.sync()
    assert west.registry("/config/planned") is None


def test_modes_and_levels_are_copied_and_reset(east, west):
    settings = lambda site: [
        site.registry(path) for path in ("/mode", f"/mode/{SUBJECT}", f"/config/{SUBJECT}")
    ]
    east.run(f"schema config {SUBJECT} --compatibility full")
    east.run(f"schema config {SUBJECT} --mode readonly")
    west.sync()
    assert settings(west) == settings(east)
    east.run(f"schema config {SUBJECT} --mode readwrite", f"schema config {SUBJECT} --reset")
    second = east.register(SUBJECT, "second")
    east.run("schema config --mode readonly")
    west.promote()
    assert settings(west) == settings(east)
    assert ids(west, SUBJECT) == [1, second]


def test_a_permanently_deleted_version_stays_soft_deleted(east, west):
    east.run(*DELETE)
    west.promote()
    assert (ids(west, SUBJECT), ids(west, SUBJECT, "?deleted=true")) == ([], [1])
    assert west.field(1) == "first"


def test_a_recreated_subject_replaces_its_versions_and_old_records_still_decode(east, west):
    east.run(*DELETE)
    second = east.register(SUBJECT, "second")
    west.run("mirror promote east --all --wait 10s")
    assert west.registry(f"/subjects/{SUBJECT}/versions/1")["id"] == second
    diverged = f"{SUBJECT}.diverged"
    assert (ids(west, diverged), ids(west, diverged, "?deleted=true")) == ([], [1])
    assert west.field(1) == "first"
