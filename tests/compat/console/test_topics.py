"""Topics and their records."""

import base64
import json
import re
import subprocess

import pytest
from harness.cli import Cli
from harness.console import Console, Http
from harness.processes import wait_until
from harness.rdkafka import Rdkafka, unique
from playwright.sync_api import expect

MARKUP = "<script>alert(1)</script><img src=x onerror=alert(2)>\"'&amp;"


def order(number: int) -> dict[str, object]:
    value = {"order": number, "customer": f"c{number % 7}", "items": [{"sku": "p456", "count": 2}]}
    headers = [{"name": "type", "value": "refund" if number % 100 == 7 else "order"}]
    return {"key": f"order-{number}", "value": json.dumps(value), "headers": headers}


def test_a_topic_is_created_configured_trimmed_and_deleted(
    console: Console, cli: Cli, http: Http
) -> None:
    name = unique("orders")
    console.open("/topics")
    console.follow("Create topic")
    console.fill({"Name": name, "Partitions": "3", "Configs": "retention.ms=soon"}, "Create")
    expect(console.page.get_by_role("alert")).to_contain_text("retention.ms")
    console.inspect("new-topic")
    console.fill({"Configs": "retention.ms=2d"}, "Create")
    console.shows(f"Created topic {name}.")
    assert (
        console.command() == f"tidelog topic create {name} --partitions 3 --config retention.ms=2d"
    )
    empty = console.page.get_by_text("No records")
    wait_until(lambda: empty.count() or not console.page.reload(), "the partitions' leaders")
    console.inspect("records-empty")

    console.follow("Config")
    console.fill({"New value": "1d"}, "Set")
    console.shows("from 172800000 to 1d")
    console.inspect("config-confirm")
    console.fill({}, "Change it")
    expect(console.rows("Configs").filter(has_text="86400000 1 d topic")).to_have_count(1)
    console.inspect("config")

    http.produce(name, *map(order, range(10)), partition=1)
    console.follow("Trim")
    console.fill({"Delete the records before": "100"}, "Preview")
    console.shows("offset 100 is out of range")
    console.fill({"Delete the records before": "end"}, "Preview")
    console.shows("deletes up to 10 records from 1 partition,")
    console.inspect("trim")
    http.produce(name, order(10), partition=1)
    console.fill({}, "Delete these records")
    console.shows("Trimmed 1 partition.")
    assert [it.key for it in cli.consume(name)] == [b"order-10"]
    expect(console.rows("Partitions").nth(1)).to_contain_text(re.compile(r"\s10\s+11\s"))
    console.inspect("partitions")

    console.follow("Delete")
    console.shows("3 partitions with 1 record.")
    console.inspect("delete")
    console.fill({"Type the topic's name": "other"}, "Delete topic")
    console.shows(f"type {name} to confirm")
    console.fill({"Type the topic's name": name}, "Delete topic")
    console.shows(f"Deleted topic {name}.")
    assert not cli.succeeds("topic", "describe", name)


@pytest.mark.slow
def test_a_confirmation_does_not_apply_to_a_topic_that_was_created_again(
    console: Console, cli: Cli, topic: str
) -> None:
    console.open(f"/topics/{topic}/delete")
    cli.run("topic", "delete", topic, "--yes")
    cli.run("topic", "create", topic)
    console.fill({"Type the topic's name": topic}, "Delete topic")
    console.shows("created again")
    assert cli.succeeds("topic", "describe", topic)


def test_records_are_browsed_searched_and_linked(console: Console, cli: Cli, http: Http) -> None:
    topic = unique("orders")
    cli.run("topic", "create", topic, "--partitions", 3)
    for start in range(0, 300, 100):
        http.produce(topic, *map(order, range(start, start + 100)))
    console.open("/topics")
    console.fill({"Search topics": topic.upper()}, "Search")
    expect(console.rows("Topics")).to_contain_text([re.compile(rf"{topic}\s+3\s+3\s+300\s")])
    console.inspect("topics")
    console.follow(topic)
    console.inspect("records")

    for start, more in (("", "Older records"), ("start", "Newer records")):
        console.fill({"From": start}, "Show")
        keys, link = [], console.page.get_by_role("link", name=more)
        while True:
            console.page.wait_for_load_state()
            keys += console.rows("Records").locator(".key").all_inner_texts()
            if not link.count():
                break
            link.click()
        assert sorted(keys) == sorted(f"order-{number}" for number in range(300))

    console.fill({"From": "", "Header": "type=refund"}, "Show")
    console.shows("Done. 3 found in 300 of 300 records.")
    console.inspect("search")
    console.fill({"Header": "", "Text": "p456"}, "Show")
    console.shows("Paused. 200 found")
    console.fill({}, "Next matches")
    console.shows("Done. 100 found")
    console.fill({"Text": "", "Key contains": "order-207"}, "Show")
    console.shows("Done. 1 found")
    console.rows("Records").get_by_role("link").click()
    console.shows('{\n  "order": 207,')
    expect(console.rows("Headers")).to_contain_text(["refund"])
    console.inspect("record")


@pytest.mark.slow
def test_a_tail_shows_what_the_form_and_its_command_produce(
    console: Console, cli: Cli, topic: str
) -> None:
    console.open(f"/topics/{topic}")
    console.fill({}, "Live tail")
    console.shows("No new records yet.")
    form = Console(console.page.context.new_page(), console.url, console.axe)
    for count, value in ((2, "it's $HOME"), (4, "two\nlines")):
        form.open(f"/topics/{topic}/produce")
        form.fill({"Key": "k", "Value": value, "Headers": "a=b c"}, "Produce")
        form.shows(f"Produced the record at offset {count - 2} of partition 0.")
        script = f'tidelog() {{ "${{CLI[@]}}" "$@"; }}; CLI=("$@"); {form.command()}'
        subprocess.run(["bash", "-c", script, "bash", *cli.command], check=True)
        expect(console.rows("Records")).to_have_count(count)
        by_form, by_command = cli.consume(topic)[-2:]
        assert (by_form.key, by_form.value) == (b"k", value.encode())
        assert (by_command.key, by_command.value) == (by_form.key, by_form.value)
        assert by_command.headers == by_form.headers == (("a", b"b c"),)
    form.inspect("produce")
    console.inspect("tail")
    console.fill({}, "Stop")
    console.shows("Stopped.")


def test_markup_and_control_characters_are_shown_as_text(
    console: Console, http: Http, rdkafka: Rdkafka, topic: str
) -> None:
    text, shown = f"{MARKUP}\x1b[2J\u202e", MARKUP + r"\u{1b}[2J\u{202e}"
    binary = {"base64": base64.b64encode(b"\x00\xff<b>").decode()}
    record = {"key": text, "value": text, "headers": [{"name": text, "value": text}]}
    http.produce(topic, record, {"key": binary, "value": binary})
    console.open(f"/topics/{topic}?from=start")
    expect(console.rows("Records").locator("code")).to_have_text(
        [shown] * 2 + ["00 ff 3c 62 3e"] * 2
    )
    console.fill({"Text": MARKUP}, "Show")
    expect(console.rows("Records").locator("code")).to_have_text([shown] * 2)
    console.rows("Records").get_by_role("link").click()
    expect(console.page.locator("pre, td code, th code")).to_have_text([shown] * 4)
    console.open(f"/topics/{topic}/partitions/0/records/1")
    console.shows("00000000  00 ff 3c 62 3e")
    console.inspect("record-binary")

    rdkafka.commit(f"{MARKUP}\u200b", topic, 1)
    console.open("/groups?q=script")
    console.follow(MARKUP + r"\u{200b}")
    console.follow("Reset offsets")
    console.fill({"New position": "start"}, "Preview")
    console.shows("process 1 record again")
    console.open(f"/topics/{topic}?from={MARKUP.replace('&', '')}")
    console.shows('"<script>alert(1)</script>')
    assert console.page.locator("main script, main img").count() == 0


@pytest.mark.slow
def test_a_large_record_is_cut_and_can_be_downloaded(
    console: Console, cli: Cli, http: Http
) -> None:
    topic, value = unique("large"), json.dumps(["x" * 100] * 100_000)
    cli.run("topic", "create", topic, "--config", "max.message.bytes=12MiB")
    http.produce(topic, {"value": value})
    console.open(f"/topics/{topic}")
    console.shows("9.9 MiB")
    console.rows("Records").get_by_role("link").click()
    console.shows("Only the first 128 KiB are shown.")
    assert len(console.page.content()) < 200_000
    with console.page.expect_download() as download:
        console.follow("Download")
    assert download.value.path().read_text() == value


@pytest.mark.slow
def test_the_keyboard_is_enough_to_produce_a_record(console: Console, cli: Cli, topic: str) -> None:
    keyboard = console.page.keyboard

    def tab_to(name: str) -> None:
        console.page.wait_for_load_state()
        focused = "(it => it.name || it.textContent)(document.activeElement)"
        for _ in range(40):
            keyboard.press("Tab")
            if console.page.evaluate(focused) == name:
                return
        pytest.fail(f"Tab does not reach {name}")

    def enter(text: str) -> None:
        keyboard.press("Enter")
        console.shows(text)

    console.open("/")
    tab_to("Topics")
    enter("Create topic")
    tab_to("q")
    keyboard.type(topic)
    with console.page.expect_navigation():
        keyboard.press("Enter")
    tab_to(topic)
    enter("Live tail")
    tab_to("Produce")
    enter("Write a null value")
    tab_to("value")
    keyboard.type("typed")
    tab_to("Produce")
    enter("Produced the record")
    assert [it.value for it in cli.consume(topic)] == [b"typed"]
