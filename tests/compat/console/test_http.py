"""The JSON API, and the console's defences against other sites."""

import json
from contextlib import ExitStack, closing

import pytest
from harness.cli import Cli
from harness.console import Console, Http
from harness.processes import run, wait_until
from jsonschema import validate
from openapi_spec_validator import validate as validate_description

pytestmark = pytest.mark.parametrize("security", ["off"])


def test_curl_produces_reads_and_lists_as_described(http: Http, cli: Cli, topic: str) -> None:
    description = http.request("/api/v1/openapi.json").json()
    validate_description(description)
    cli.run("queue", "create", f"{topic}-jobs")

    def curl(path: str, query: str = "", body: object = None) -> dict:
        url = http.url + "/api/v1" + path.format(topic=topic, partition=0) + query
        data = ["--data", json.dumps(body)] if body else []
        response = json.loads(run(["curl", "--noproxy", "*", "--fail", *data, url]).stdout)
        responses = description["paths"][path]["post" if body else "get"]["responses"]
        schema = responses["200"]["content"]["application/json"]["schema"]
        validate(response, {**schema, "components": description["components"]})
        return response

    records = [
        {"key": "k", "value": "é", "headers": [{"name": "h", "value": None}]},
        {"key": {"base64": "/wA="}, "value": None, "timestamp": "2026-01-31T09:00:00.000Z"},
    ]
    produced = curl("/topics/{topic}/records", body={"records": records})
    assert [it["offset"] for it in produced["results"]] == [0, 1]
    read = curl("/topics/{topic}/partitions/{partition}/records", "?from=0")
    assert [
        {key: it[key] for key in sent} for it, sent in zip(read["records"], records, strict=True)
    ] == records
    assert [(it.key, it.value) for it in cli.consume(topic)] == [
        (b"k", "é".encode()),
        (b"\xff\0", None),
    ]
    assert curl("/topics/{topic}/records", body={"records": read["records"]})["failed"] == 0
    assert curl("/topics/{topic}")["partitions"][0]["end_offset"] == 4
    assert topic in [it["name"] for it in curl("/topics")["topics"]]
    assert f"{topic}-jobs" in [it["name"] for it in curl("/queues")["queues"]]
    assert "groups" in curl("/groups")
    assert curl("/health")["summary"].startswith("3 of 3 brokers are alive")


@pytest.mark.parametrize(
    ("path", "body", "status", "cause"),
    [
        ("absent/records", b'{"records": [{"value": "v"}]}', 404, "absent"),
        ("{topic}/records", b'{"records": [{"value": "v"}], "partition": 9}', 404, "partition 9"),
        ("{topic}/records", b"value=v", 400, "line 1 column 1"),
        ("{topic}/records", b'{"records": [{"key": "k"}]}', 400, "missing field `value`"),
        ("{topic}/records", b'{"records": [{"value": "v", "Key": "k"}]}', 400, "`Key`"),
        ("{topic}/records", b'{"records": [{"value": {"a": 1}}]}', 400, "send JSON as a string"),
        ("{topic}/records", b'{"records": [{"value": {"base64": "!"}}]}', 400, "invalid base64"),
        ("{topic}/records", b'{"records": [{"value": "%s"}]}' % (b"x" * (5 << 20)), 413, "bytes"),
        ("{topic}/records", b'{"records": [%s]}' % (b"[]," * 100_000), 400, "objects and arrays"),
        ("{topic}/partitions/0/records?from=7", None, 400, "out of range"),
        ("{topic}/partitions/0/records?from=soon", None, 400, "not a position"),
        ("{topic}/partitions/0/records?limit=-1", None, 400, "limit"),
        ("{topic}/partitions/x/records", None, 400, "partition"),
        ("{topic}/nothing", None, 404, "nothing at this URL"),
    ],
    ids=lambda it: str(it)[:40],
)
def test_an_error_names_its_cause(
    http: Http, topic: str, path: str, body: bytes | None, status: int, cause: str
) -> None:
    response = http.request("/api/v1/topics/" + path.format(topic=topic), body)
    assert (response.status, cause in response.json()["error"]["message"]) == (status, True), (
        response
    )
    assert http.request(f"/api/v1/topics/{topic}").json()["partitions"][0]["end_offset"] == 0


def test_other_sites_and_unknown_hosts_are_refused(http: Http, cli: Cli, topic: str) -> None:
    path, body = f"/api/v1/topics/{topic}/records", b'{"records": [{"value": "v"}]}'
    for headers, status in [
        ({"origin": "http://other.example"}, 403),
        ({"origin": "null"}, 403),
        ({"origin": "http://127.0.0.1:1"}, 403),
        ({"sec-fetch-site": "same-site", "sec-fetch-dest": "document"}, 403),
        ({"host": "other.example", "origin": "http://other.example"}, 421),
        ({"host": "localhost.other.example"}, 421),
    ]:
        assert http.request(path, body, headers).status == status, headers
    assert cli.consume(topic) == []
    link = {"sec-fetch-site": "cross-site", "sec-fetch-dest": "document"}
    assert http.request("/", headers={**link, "sec-fetch-dest": "script"}).status == 403
    for headers in (link, {"host": "localhost:1"}, {"host": "[::1]:1"}):
        page = http.request("/", headers=headers)
        assert page.status == 200
        assert page.headers["content-security-policy"].startswith("default-src 'none'")


def test_a_page_of_another_site_cannot_submit_a_form(console: Console, cli: Cli) -> None:
    page = console.page.context.new_page()
    form = (
        f'<form method="post" action="{console.url}/new-topic"><button name="name" value="forged">'
    )
    page.route("http://localhost:1234/", lambda it: it.fulfill(content_type="text/html", body=form))
    page.goto("http://localhost:1234/")
    with page.expect_response(f"{console.url}/new-topic") as response:
        page.get_by_role("button").click()
    assert response.value.status == 403
    assert not cli.succeeds("topic", "describe", "forged")


def test_an_abandoned_tail_frees_its_place(http: Http, topic: str) -> None:
    def open_tail(stack: ExitStack) -> int:
        connection = stack.enter_context(closing(http.connect()))
        connection.request("GET", f"/topics/{topic}/tail")
        return stack.enter_context(connection.getresponse()).status

    def has_all_places() -> bool:
        with ExitStack() as stack:
            return [open_tail(stack) for _ in range(33)] == [200] * 32 + [429]

    for _ in range(2):
        wait_until(has_all_places, "the tails to end")
