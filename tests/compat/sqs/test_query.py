"""What only the query protocol has: forms, URLs and XML."""

import hashlib
import time
from base64 import b64decode
from contextlib import closing
from http.client import HTTPConnection
from urllib.parse import urlencode, urlsplit
from xml.etree import ElementTree

import pytest
from harness.processes import TIMEOUT_S
from harness.rdkafka import unique
from harness.records import Record

from .clients import fails

pytestmark = pytest.mark.tidelog_only

MARKUP = "</Body><a b='c'>&amp;]]>\r\n\t \"+%41\U0001f30a"


@pytest.fixture
def call(cluster):
    """Returns the status, and the text of each element."""

    def request(method, path, form=None, **headers):
        with closing(HTTPConnection(cluster.listeners["sqs"][1], timeout=TIMEOUT_S)) as connection:
            connection.request(method, path, form, headers)
            response = connection.getresponse()
            elements = ElementTree.parse(response).iter()
        return response.status, {it.tag.partition("}")[2]: it.text for it in elements}

    return request


def test_markup_stays_text(queue):
    queue.call("tag_queue", Tags={MARKUP: MARKUP})
    assert queue.call("list_queue_tags")["Tags"] == {MARKUP: MARKUP}
    attributes = {"a": {"DataType": f"String.{MARKUP}", "StringValue": MARKUP}}
    queue.send(MARKUP, MessageAttributes=attributes)
    (message,) = queue.receive()
    assert (message["Body"], message["MessageAttributes"]) == (MARKUP, attributes)
    with fails("InvalidAttributeName", "<a>&"):
        queue.call("get_queue_attributes", AttributeNames=["<a>&"])


def test_characters_that_xml_lacks_arrive_encoded(queue, rdkafka, protocol):
    now = int(time.time() * 1000)
    rdkafka.produce(queue.name, [Record(0, now, b"\1", b"a\0", (("h", b"\x1b"),))])
    (message,) = queue.receive()
    assert message["MD5OfBody"] == hashlib.md5(message["Body"].encode()).hexdigest()
    header = message["MessageAttributes"]["h"]
    if protocol == "query":
        assert (b64decode(message["Body"]), header["BinaryValue"]) == (b"a\0", b"\x1b")
        assert message["MessageAttributes"]["tidelog-encoding"]["StringValue"] == "base64"
    else:
        assert (message["Body"], header["StringValue"]) == ("a\0", "\x1b")


def test_the_form_may_be_in_the_url_and_the_queue_in_the_path(call):
    _, created = call("GET", f"/?Action=CreateQueue&QueueName={unique('queue')}")
    path = urlsplit(created["QueueUrl"]).path
    assert call("POST", path, urlencode({"Action": "SendMessage", "MessageBody": "a b"}))[0] == 200
    assert call("GET", f"{path}?Action=ReceiveMessage&WaitTimeSeconds=20")[1]["Body"] == "a b"


@pytest.mark.parametrize(
    ("form", "headers", "status", "text"),
    [
        ("", {}, 400, "no Action"),
        ("Action=%3CFly%3E", {}, 400, "unknown action <Fly>"),
        ("Action=Publish&Version=2010-03-31", {}, 400, "Amazon SNS"),
        ("Action=SendMessage&MessageBody=%FF", {}, 400, "not UTF-8"),
        ("Action=ListQueues" + "&a.b=c" * 6000, {}, 400, "at most 10000"),
        ("Action=ListQueues&a=" + "b" * 300_000, {}, 413, "more than 262144 bytes"),
        ("Action=ListQueues", {"Origin": "https://example.com"}, 400, "web pages"),
    ],
    ids=range(7),
)
def test_a_refusal_is_xml(call, form, headers, status, text):
    found, elements = call("POST", "/", form, **headers)
    assert (found, elements["Type"]) == (status, "Sender")
    assert text in elements["Message"]
