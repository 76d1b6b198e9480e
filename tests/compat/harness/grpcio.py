"""grpc-python, with stubs that it generates from `proto/` when this module is imported."""

from collections.abc import Iterator
from contextlib import contextmanager
from threading import Event
from typing import Any, Self

import grpc
import pytest

from .logins import Login
from .processes import TIMEOUT_S, wait_until

common_pb = grpc.protos("tidelog/v1/common.proto")
log_pb, _log = grpc.protos_and_services("tidelog/v1/log.proto")
group_pb, _group = grpc.protos_and_services("tidelog/v1/group.proto")
security_pb, _security = grpc.protos_and_services("tidelog/v1/security.proto")

EARLIEST = common_pb.OffsetSpec(bound="OFFSET_BOUND_EARLIEST")


@contextmanager
def fails(code: grpc.StatusCode, message: str = "") -> Iterator[None]:
    """Expects the block to fail with this status, whose details contain `message`."""
    with pytest.raises(grpc.RpcError) as caught:
        yield
    assert caught.value.code() == code, caught.value
    assert message in caught.value.details()


class Grpc:
    """A channel to one broker. Leaving the `with` block cancels its open streams."""

    def __init__(self, address: str, login: Login) -> None:
        self._channel = login.tls.channel(address)
        self._metadata = tuple(login.headers().items())
        self._log = _log.LogServiceStub(self._channel)
        self._group = _group.GroupServiceStub(self._channel)
        self._security = _security.SecurityServiceStub(self._channel)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._channel.close()

    def security(self, method: str, **fields: object) -> Any:
        """Calls a method of SecurityService."""
        request = getattr(security_pb, f"{method}Request")(**fields)
        return self._call(getattr(self._security, method), request)

    def produce(self, topic: str, value: bytes, partition: int = 0) -> int:
        """Returns the record's offset."""
        request = log_pb.ProduceRecordsRequest(
            topic=topic, partition=partition, records=[{"value": value}]
        )

        def append() -> Any:
            (result,) = self._call(self._log.ProduceRecords, request).results
            # A new partition may have no leader yet.
            return None if result.error.retriable and not result.error.maybe_written else result

        result = wait_until(append, f"a leader of {topic}")
        assert not result.HasField("error"), result.error
        return result.offset

    def read(self, topic: str, partition: int = 0) -> list[bytes]:
        """Returns the first values in the partition."""
        request = log_pb.FetchRecordsRequest(topic=topic, partition=partition, start=EARLIEST)
        return [it.record.value for it in self._call(self._log.FetchRecords, request).records]

    def fetch(self, topic: str, partition: int = 0) -> Iterator[Any]:
        """Opens a Fetch stream, which the broker must lead the partition for."""
        fields = {"topic": topic, "partition": partition, "start": EARLIEST}
        # The wait is long, so that only a revocation wakes an idle stream.
        request = log_pb.FetchRequest(open={**fields, "credit_bytes": 2**30, "max_wait_ms": 60_000})
        return self._stream(self._log.Fetch, request)

    def subscribe(self, topic: str, group: str) -> Iterator[Any]:
        fields = {"group_id": group, "subscription": {"topics": [topic]}, "start": EARLIEST}
        request = group_pb.SubscribeRequest(open={**fields, "credit_records": 100_000})
        return self._stream(self._group.Subscribe, request)

    def consume(self, topic: str, group: str, count: int) -> list[bytes]:
        """Returns the first values that Subscribe delivers."""
        values: list[bytes] = []
        responses = self.subscribe(topic, group)
        while len(values) < count:
            values += [it.record.value for it in next(responses).records.records]
        return values

    def _call(self, method: Any, request: Any) -> Any:
        return method(request, metadata=self._metadata, timeout=TIMEOUT_S)

    def _stream(self, method: Any, request: Any) -> Iterator[Any]:
        ended = Event()

        def requests() -> Iterator[Any]:
            yield request
            # Closing the request side would end the stream.
            ended.wait()

        responses = method(requests(), metadata=self._metadata, timeout=2 * TIMEOUT_S)
        responses.add_done_callback(lambda _: ended.set())
        return responses
