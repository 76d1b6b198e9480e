"""Keys, schemas and causes."""

import base64
import json

from harness.cli import Cli
from harness.console import Console
from harness.rdkafka import unique
from playwright.sync_api import expect

MARKUP = "<img src=x onerror=alert(2)>\"'&amp;"


def test_a_key_leads_to_its_history(console: Console, cli: Cli) -> None:
    name = unique("seats")
    cli.run("topic", "create", name, "-p", 2, "-c", "key.versions=true")
    cli.run("key", "append", name, "14C", "held", "booked")
    cli.run("key", "append", name, MARKUP, MARKUP)

    console.open(f"/topics/{name}")
    console.follow("Keys")
    expect(console.rows("Keys")).to_have_count(2)
    console.shows(MARKUP)
    console.inspect("keys")
    console.follow("14C")
    expect(console.rows("History").locator(".version")).to_have_text(["2", "1"])
    expect(console.rows("History").locator(".value")).to_have_text(["booked", "held"])
    console.inspect("history")


def test_a_record_is_decoded_and_its_schema_shows_the_changes(console: Console, cli: Cli) -> None:
    name = unique("orders")
    fields = [{"name": "product", "type": "string", "doc": MARKUP}]
    for more in [], [{"name": "count", "type": "int", "default": 1}]:
        text = json.dumps({"type": "record", "name": "Order", "fields": fields + more})
        cli.run("schema", "register", f"{name}-value", "-", "--type", "avro", stdin=text)
    schema_id = cli.query("schema", "get", f"{name}-value")["id"]
    value = b"\0" + schema_id.to_bytes(4, "big") + b"\x06tea\x04"
    cli.run("topic", "create", name, "-p", 1)
    line = json.dumps({"value": {"base64": base64.b64encode(value).decode()}})
    cli.run("produce", name, "--json", stdin=line)

    console.open(f"/topics/{name}/partitions/0/records/0")
    console.shows('"product": "tea"')
    console.inspect("record-decoded")
    console.page.get_by_role("link", name="decoded with schema").click()
    expect(console.page.locator("ins").filter(has_text="count")).to_have_count(1)
    console.inspect("subject")
    console.follow("Schemas")
    expect(console.rows("Subjects").filter(has_text=name)).to_contain_text("AVRO")
    console.inspect("schemas")


def test_an_event_shows_its_causes_and_effects(console: Console, cli: Cli) -> None:
    name = unique("events")
    cli.run("topic", "create", name, "-p", 1)
    for number, kind in enumerate(["OrderPlaced", "StockReserved", MARKUP]):
        attributes = {"id": f"{name}-{number}", "type": kind, "source": "/shop"}
        if number:
            attributes |= {"causationid": f"{name}-{number - 1}", "correlationid": f"{name}-0"}
        headers = [f"--header=ce_{key}={value}" for key, value in attributes.items()]
        cli.run("produce", name, "-k", "o42", "-H", "ce_specversion=1.0", *headers, stdin="{}\n")

    console.open(f"/topics/{name}/partitions/0/records/1")
    console.follow("Causes and effects")
    expect(console.rows("Events")).to_contain_text(["OrderPlaced", "StockReserved", MARKUP])
    expect(console.page.locator("tr.requested")).to_contain_text("StockReserved")
    console.inspect("causes")
    console.open("/events?event=no-such-event")
    console.shows("no-such-event")
