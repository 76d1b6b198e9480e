"""A broker under comparison, and the state that requests need."""

import time
from contextlib import closing

from harness.processes import wait_until
from harness.wire import Connection
from kafka.record.default_records import DefaultRecordBatchBuilder

# The errors of a coordinator or a leader that is still starting, and of a transaction that ends.
TRANSIENT = {5, 6, 14, 15, 16, 51}
# Recent, so that no broker deletes or refuses the records.
TIME_MS = (int(time.time()) - 600) * 1000


def batch(producer=-1, epoch=-1, sequence=-1, *, codec=0, is_transactional=False):
    builder = DefaultRecordBatchBuilder(
        2, codec, is_transactional, producer, epoch, sequence, 10**6
    )
    for offset in range(2):
        builder.append(offset, TIME_MS + offset, b"key", b"value" * 40, [])
    return bytes(builder.build())


def error_codes(value):
    if isinstance(value, dict):
        own = {code for name, code in value.items() if name.endswith("ErrorCode")}
        return own | error_codes(list(value.values()))
    return set().union(*map(error_codes, value)) if isinstance(value, list) else set()


class Peer:
    def __init__(self, name, definitions, address):
        self.name, self._definitions, self._address = name, definitions, address
        self.token = None
        with closing(self.connect()) as connection:
            listed = connection.call("ApiVersions", 0, {})["ApiKeys"]
        self.versions = {
            definitions.names[api["ApiKey"]]: range(api["MinVersion"], api["MaxVersion"] + 1)
            for api in listed
        }

    def connect(self, *, logs_in=True):
        connection = Connection(self._definitions, self._address)
        if self.token and logs_in:
            connection.call("SaslHandshake", 1, {"Mechanism": "PLAIN"})
            connection.call("SaslAuthenticate", 1, {"AuthBytes": f"\0admin\0{self.token}".encode()})
        return connection


class Scene:
    """One connection, and a topic, a group and a transactional id that are all called `name`."""

    def __init__(self, peer, name, api, version):
        self.name, self.api, self.version = name, api, version
        self._peer, self._connection = peer, peer.connect()
        self.responses = {}
        topic = {"Name": name, "NumPartitions": 1, "ReplicationFactor": 1}
        self.id = self.prepare("CreateTopics", 7, Topics=[topic])["Topics"][0]["TopicId"]
        self.produce(batch())

    def close(self):
        self._connection.close()

    def compare(self, case, **request):
        """Sends the request under test, and keeps the response as that of `case`."""
        self.responses[case] = self._settled(self.api, self.version, request, TRANSIENT)
        return self.responses[case]

    def once(self, case, **request):
        """Like `compare`, for a request that may end its connection."""
        with closing(self._peer.connect(logs_in=False)) as connection:
            self.responses[case] = connection.call(self.api, self.version, request)

    def prepare(self, api, version, **request):
        """Sends a request that must succeed, once the broker knows the topic."""
        response = self._settled(api, version, request, TRANSIENT | {3, 100})
        assert error_codes(response) <= {0}, f"{self._peer.name}: {api}: {response}"
        return response

    def wait_for(self, api, version, condition, **request):
        """Waits until a change has reached the broker from its controller."""
        wait_until(lambda: condition(self._connection.call(api, version, request)), f"{api}")

    def produce(self, records, transactional_id=None):
        data = [{"Name": self.name, "PartitionData": [{"Index": 0, "Records": records}]}]
        request = {"TransactionalId": transactional_id, "Acks": -1, "TimeoutMs": 30_000}
        self.prepare("Produce", 9, TopicData=data, **request)

    def find_coordinator(self, kind=0):
        self.prepare("FindCoordinator", 3, Key=self.name, KeyType=kind)

    def _settled(self, api, version, request, transient):
        def attempt():
            response = self._connection.call(api, version, request)
            return None if error_codes(response) & transient else [response]

        return wait_until(attempt, f"{self._peer.name} to serve {api}")[0]
