"""One broker each of Tidelog, Kafka 3.9 and Kafka 4.4, with ACLs on and nothing denied."""

from contextlib import ExitStack
from hashlib import sha256

import pytest
from harness.clusters import Kafka, Tidelog
from harness.wire import Definitions

from .peer import Peer

TOKEN = "tl_" + "a" * 16 + "_" + "b" * 64


class OpenKafka(Kafka):
    def _overrides(self, broker):
        return """\
authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer
super.users=User:ANONYMOUS
auto.create.topics.enable=false
group.coordinator.rebalance.protocols=classic,consumer
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
share.coordinator.state.topic.num.partitions=1
"""


class OpenTidelog(Tidelog):
    def _settings(self, broker):
        return f"""\
{super()._settings(broker)}\
kafka.auto_create_topics = false
security.authorization = "warn"
security.admin_token_sha256 = ["{sha256(TOKEN.encode()).hexdigest()}"]
"""


@pytest.fixture(scope="package")
def peers(pytestconfig, installed, tmp_path_factory):
    """Tidelog, Kafka 3.9 and Kafka 4.4, in that order."""
    definitions = Definitions(installed.jars("kafka4"), installed.jars("kafka3-broker"))
    folder = tmp_path_factory.mktemp
    clusters = {
        "Tidelog": OpenTidelog(folder("tidelog"), pytestconfig.getoption("binary"), size=1),
        "Kafka 3.9": OpenKafka(folder("kafka3"), installed.java("kafka3-broker"), size=1),
        "Kafka 4.4": OpenKafka(folder("kafka4"), installed.java("kafka4"), size=1),
    }
    with ExitStack() as stack:
        started = {name: stack.enter_context(cluster) for name, cluster in clusters.items()}
        found = [Peer(name, definitions, cluster.bootstrap) for name, cluster in started.items()]
        # Only an authenticated user may manage ACLs.
        found[0].token = TOKEN
        yield found
