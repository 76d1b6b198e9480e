"""One broker with an object store, and cheap calls to it with grpc-python and requests."""

import time

import grpc
import requests
from harness.processes import TIMEOUT_S, wait_until
from routes.brokers import ADMIN_TOKEN, Broker

FILES = ("admin", "group", "key", "log", "metadata", "mirror", "queue", "remote", "security")
MODULES = [
    grpc.protos_and_services(f"tidelog/v1/{file}.proto")
    for file in (*FILES, "topology", "transaction")
]
SETTINGS = """\
remote.offsets_every = "1s"
storage.clean_every = "1s"
"""


class Refused(Exception):
    """The broker's error. Only `code` is compared, because messages contain offsets and ids."""

    def __init__(self, code, message, is_retriable=False):
        super().__init__(f"{code}: {message}")
        self.code = code
        self.is_retriable = is_retriable


class Site(Broker):
    def __init__(self, folder, binary, store):
        super().__init__(folder, binary, store.settings() + SETTINGS)
        self.store = store
        self.listeners["registry"] = self._allocate_addresses()
        self._channel = self._connect()
        self._methods = dict(_methods(self._channel))

    def __exit__(self, *_):
        self._channel.close()
        super().__exit__()

    def call(self, method, token=ADMIN_TOKEN, **fields):
        """Calls a gRPC method of any service, and retries while a partition has no leader."""
        deadline = time.monotonic() + TIMEOUT_S / 4
        while True:
            try:
                return self._call_once(method, token, fields)
            except Refused as error:
                if not error.is_retriable or time.monotonic() > deadline:
                    raise
            time.sleep(0.02)

    def registry(self, method, path, body=None, login=("admin", ADMIN_TOKEN)):
        """Returns the schema registry's response, or only the code of an error."""
        with requests.Session() as session:
            session.trust_env = False
            url = f"http://{self.address('registry')}{path}"

            def send():
                sent = session.request(method, url, json=body, auth=login, timeout=TIMEOUT_S)
                # All histories share one address, and so one limit on password logins.
                return "retry later" not in sent.text and [sent]

            (response,) = wait_until(send, "a turn to log in")
        return response.json() if response.ok else response.json()["error_code"]

    def set_defaults(self, configs):
        self.call("AlterTopicDefaults", configs=pairs(configs))

    def topics(self):
        """Returns the description of each topic that is not internal, by name."""
        found = self.call("DescribeTopics", topics=self._topic_names(), include_configs=True)
        return {result.topic.name: result.topic for result in found.results}

    def kill(self):
        self.brokers[1].kill()

    def _topic_names(self):
        listed = self.call("ListTopics").topics
        return [topic.name for topic in listed if not topic.name.startswith("__")]

    def _connect(self):
        options = {
            "grpc.enable_http_proxy": 0,
            "grpc.max_reconnect_backoff_ms": 200,
            "grpc.use_local_subchannel_pool": 1,
        }
        return grpc.insecure_channel(self.address("client"), list(options.items()))

    def _call_once(self, method, token, fields):
        if method != "FetchRecords":
            return self._send(*self._methods[method], token, fields)
        # A reader that stays connected changes the retention of a queue's topic, at a time of its own.
        with self._connect() as channel:
            return self._send(*dict(_methods(channel))[method], token, fields)

    def _send(self, send, request, token, fields):
        metadata = [("authorization", f"Bearer {token}")]
        try:
            response = send(request(**fields), metadata=metadata, timeout=TIMEOUT_S)
        except grpc.RpcError as error:
            is_retriable = error.code() == grpc.StatusCode.UNAVAILABLE
            raise Refused(error.code().name, error.details(), is_retriable) from None
        results = getattr(response, "results", ())
        errors = [result.error for result in results if result.HasField("error")]
        if errors:
            first = errors[0]
            is_retriable = first.retriable and len(errors) == len(results)
            is_final = first.name.startswith(("UNKNOWN_TOPIC", "RESOURCE_EXHAUSTED"))
            raise Refused(first.name, first.message, is_retriable and not is_final)
        return response


def pairs(values):
    return [{"name": name, "value": value} for name, value in values.items()]


def _methods(channel):
    for messages, stubs in MODULES:
        for service in messages.DESCRIPTOR.services_by_name.values():
            stub = getattr(stubs, f"{service.name}Stub")(channel)
            for method in service.methods:
                request = getattr(messages, method.input_type.name)
                yield method.name, (getattr(stub, method.name), request)
