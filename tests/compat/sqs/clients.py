"""boto3 clients that can reach only a broker on loopback, and operations on one queue."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import boto3
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError
from harness.logins import Login
from harness.processes import wait_until
from harness.rdkafka import unique

Message = dict[str, Any]


def connect(address: str, login: Login | None = None) -> Any:
    """With a `login`, the client uses TLS. It does not validate parameters or retry."""
    assert address.startswith("127.0.0.1:")
    own = login.tls.identity if login else None
    return boto3.client(
        "sqs",
        endpoint_url=f"{'https' if login else 'http'}://{address}",
        region_name="us-east-1",
        aws_access_key_id="unused",
        aws_secret_access_key="unused",
        aws_session_token=(login.secret or None) if login else None,
        verify=str(login.tls.ca.cert) if login else None,
        config=Config(
            parameter_validation=False,
            retries={"total_max_attempts": 1},
            proxies={},
            client_cert=(str(own.cert), str(own.key)) if own else None,
        ),
    )


@contextmanager
def fails(kind: str, message: str = "") -> Iterator[None]:
    """Expects an error whose code or modelled exception is `kind`, and that contains `message`."""
    with pytest.raises(ClientError) as caught:
        yield
    error = caught.value.response["Error"]
    assert kind in (error["Code"], caught.type.__name__), error
    assert message in error["Message"]


def bodies(messages: list[Message]) -> list[str]:
    return [message["Body"] for message in messages]


class Queue:
    """A new queue. Keyword arguments are passed on to SQS."""

    def __init__(self, sqs: Any, name: str | None = None, **attributes: object) -> None:
        self.sqs = sqs
        self.name = name or unique("queue") + (".fifo" if "FifoQueue" in attributes else "")
        self.arn = f"arn:aws:sqs:us-east-1:000000000000:{self.name}"
        texts = {key: str(value) for key, value in attributes.items()}
        self.url = sqs.create_queue(QueueName=self.name, Attributes=texts)["QueueUrl"]

    def call(self, action: str, **parameters: object) -> Any:
        return getattr(self.sqs, action)(QueueUrl=self.url, **parameters)

    def send(self, body: str, **parameters: object) -> Any:
        return self.call("send_message", MessageBody=body, **parameters)

    def poll(self, **parameters: object) -> list[Message]:
        """Makes one `ReceiveMessage` call."""
        everything = {"MessageSystemAttributeNames": ["All"], "MessageAttributeNames": ["All"]}
        parameters = {**everything, **parameters}
        if self.sqs.meta.service_model.protocol == "query":
            system = parameters.pop("MessageSystemAttributeNames")
            parameters["AttributeNames"] = [*system, *parameters.get("AttributeNames", [])]
        response = self.call("receive_message", **parameters)
        return response.get("Messages", [])

    def receive(self, count: int = 1, **parameters: object) -> list[Message]:
        """Waits for `count` messages."""
        messages: list[Message] = []

        def is_complete() -> bool:
            most = min(count - len(messages), 10)
            messages.extend(self.poll(MaxNumberOfMessages=most, WaitTimeSeconds=1, **parameters))
            return len(messages) >= count

        wait_until(is_complete, f"{count} messages")
        return messages

    def delete(self, message: Message) -> None:
        self.call("delete_message", ReceiptHandle=message["ReceiptHandle"])

    def hide(self, message: Message, seconds: int) -> None:
        handle = message["ReceiptHandle"]
        self.call("change_message_visibility", ReceiptHandle=handle, VisibilityTimeout=seconds)

    def attributes(self) -> dict[str, str]:
        return self.call("get_queue_attributes", AttributeNames=["All"])["Attributes"]

    def counts(self) -> tuple[int, ...]:
        """Returns the numbers of visible, in-flight and delayed messages."""
        attributes = self.attributes()
        kinds = ("", "NotVisible", "Delayed")
        return tuple(int(attributes[f"ApproximateNumberOfMessages{kind}"]) for kind in kinds)

    def as_target(self, receives_max: int) -> str:
        """Returns a `RedrivePolicy` that makes this queue the dead-letter queue."""
        return json.dumps({"deadLetterTargetArn": self.arn, "maxReceiveCount": receives_max})
