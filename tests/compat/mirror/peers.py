"""Two clusters of one broker, which enforce ACLs and can mirror each other."""

import json
import time

import requests
from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource
from harness.processes import TIMEOUT_S, wait_until
from harness.rdkafka import result
from routes.brokers import ADMIN_TOKEN, DENIED, Broker

from .sites import WithClients

EVERYTHING = "--topics '.*' --groups '.*' --schemas --users --acls"
SCHEMA_GAP = 100_000
ADMIN_LOGIN = f'mechanism = "PLAIN", username = "token", password = "{ADMIN_TOKEN}"'


class Peer(WithClients, Broker):
    """Commands run as the administrator. The cluster's only mirror has the name of its `source`."""

    def __init__(self, folder, binary):
        super().__init__(folder, binary, 'storage.clean_every = "300ms"\n')
        self.name = folder.name
        self.source = None
        self.data_dir = self._data_dir(1)
        self.listeners["registry"] = self._allocate_addresses()
        self.client_config = self.admin.kafka_config()

    def run(self, *lines, stdin=""):
        return "".join(self.admin.run(f"{line} -y", stdin).stdout for line in lines)

    def query(self, line):
        return self.admin.query(f"{line} -y")

    def error(self, line):
        """Returns the output of a command that must fail for another reason than its syntax."""
        done = self.admin.run(f"{line} -y", check=False)
        assert done.returncode != 0 and "Usage:" not in done.stderr, done.stdout + done.stderr
        return done.stdout + done.stderr

    def stderr(self, line):
        return self.admin.run(f"{line} -y").stderr

    def kill(self):
        self.brokers[1].kill()

    def recover(self):
        self.start(1)
        self.wait_until_healthy()

    def reconfigure(self, setting):
        self.settings += f"{setting}\n"
        self._configure(1)
        self.restart()

    def set_source(self, source, sasl=ADMIN_LOGIN):
        self.source = source
        (self.folder / f"sources/{source.name}.toml").write_text(f"""\
bootstrap = ["{source.address("kafka")}"]
tidelog.bootstrap = ["{source.address("client")}"]
sasl = {{ {sasl} }}
[registry]
url = "http://{source.address("registry")}"
username = "admin"
password = "{ADMIN_TOKEN}"
""")

    def follow(self, flags=EVERYTHING):
        """Creates the mirror, and waits for its first copy."""
        for topic in self.query(f"mirror create {self.source.name} {flags}")["topics"]:
            self.catch_up(topic)
        self.sync()

    def delete_mirror(self):
        """Also deletes the copies, which the next mirror would continue."""
        copies = " ".join(topic["name"] for topic in self.status()["topics"])
        self.run(f"mirror delete {self.source.name}", f"topic delete {copies}")

    def catch_up(self, topic):
        """Waits for the last committed record of a topic with one partition."""
        last = f"consume {topic} --until end -f '%o '"
        expected = self.source.run(last).split()[-1:]

        def has_arrived():
            done = self.admin.run(last, check=False)
            return done.returncode == 0 and done.stdout.split()[-1:] == expected

        wait_until(has_arrived, f"the records of {topic}")

    def sync(self):
        """Copies everything but records now, as `verify` does before it compares."""
        return self.admin.run(f"mirror verify {self.source.name}", check=False)

    def differences(self):
        done = self.sync()
        assert done.returncode == 1, done.stdout + done.stderr
        return done.stderr

    def status(self):
        return self.query(f"mirror status {self.source.name}")

    def alarms(self):
        """The mirror warnings of `cluster health`, and the metrics of the alerts that fire."""
        health = json.loads(self.admin.run("cluster health -o json", check=False).stdout)["item"]
        names = [f"tidelog_mirror_{name}" for name in ("problems", "stopped_partitions")]
        warnings = [warning for warning in health["warnings"] if "mirror " in warning]
        return warnings + [name for name in names if self.metric(name)]

    def fail_over(self, flags=""):
        """Kills the source first."""
        self.source.kill()
        return self.query(f"mirror failover {self.source.name} --all {flags}")

    def promote(self):
        return self.query(f"mirror promote {self.source.name} --all --wait 40s")

    def rejoin(self, flags=""):
        return self.query(f"mirror rejoin {self.source.name} --all --wait 40s {flags}")

    def produce(self, topic, values, flags=""):
        self.run(f"produce {topic} {flags}", stdin="".join(f"{value}\n" for value in values))

    def consume(self, topic, flags=""):
        return self.run(f"consume {topic} --until end -f '%v ' {flags}").split()

    def receive(self, queue):
        """Acks all ready records."""
        return self.run(f"queue receive {queue} -n 100 --wait 1s -f '%v '").split()

    def queues(self):
        return {queue["queue"] for queue in self.query("queue list")}

    def names(self, kind):
        return {item["name"] for item in self.query(f"{kind} list")}

    def config(self, topic, name):
        return self.rdkafka.topic_config(topic)[name].value

    def commit(self, group, topic, offset):
        self.run(f"group seek {group} --topic {topic} --to {offset}")

    def committed(self, group, topic):
        return self.rdkafka.committed(group, topic).get(0)

    def configure_group(self, group, name, value):
        """The value None deletes the config."""
        operation = AlterConfigOpType.SET if value else AlterConfigOpType.DELETE
        entry = ConfigEntry(name, value, incremental_operation=operation)
        resource = ConfigResource("group", group, incremental_configs=[entry])
        result(self.rdkafka.admin.incremental_alter_configs([resource]))

    def allows(self, user, flags):
        code = self.admin.exit_code(f"acl check {user} {flags}")
        assert code in (0, DENIED)
        return code == 0

    def accepts(self, user, secret):
        """Whether a password or a token logs in."""
        return self.registry("/schemas/types", login=(user, secret)) is not None

    def registry(self, path, body=None, login=("admin", ADMIN_TOKEN)):
        """Returns None for a missing resource or a failed login. A body makes it a POST."""
        with requests.Session() as session:
            session.trust_env = False
            url = f"http://{self.address('registry')}{path}"
            method = "POST" if body else "GET"
            response = session.request(method, url, json=body, auth=login, timeout=TIMEOUT_S)
        assert response.status_code in (200, 401, 404), response.text
        return response.json() if response.ok else None

    def register(self, subject, field):
        """Returns the id of a schema with one optional field."""
        fields = [{"name": field, "type": "int", "default": 0}]
        schema = json.dumps({"type": "record", "name": "Event", "fields": fields})
        return self.registry(f"/subjects/{subject}/versions", {"schema": schema})["id"]

    def field(self, schema_id):
        """The inverse of `register`."""
        found = self.registry(f"/schemas/ids/{schema_id}")
        return found and json.loads(found["schema"])["fields"][0]["name"]


def assert_stays(read, expected, seconds=3):
    """Checks that a background task, such as retention, leaves something alone."""
    deadline = time.monotonic() + seconds
    while time.monotonic() < deadline:
        found = read()
        assert found == expected, found
        time.sleep(0.3)
