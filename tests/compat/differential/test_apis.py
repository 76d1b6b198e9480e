"""Sends every version of every API to Tidelog and to both releases of Kafka.

A field differs if Tidelog's value is that of neither release. Its key is `Api(case).Path`.
"""

from contextlib import closing

import pytest

from . import admin_calls, group_calls, record_calls
from .exceptions import assert_documented
from .peer import Scene

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

CALLS = {**vars(admin_calls), **vars(group_calls), **vars(record_calls)}

# Each cluster chooses these itself, so only whether they are set counts.
CHOSEN = {
    *("ClusterId", "TopicId", "MemberId", "Leader", "ProducerId", "LogDir", "Port"),
    *("TransactionStartTimeMs", "PartitionSize", "UsableBytes", "TotalBytes", "SessionId"),
    *("LeaderEpoch", "FinalizedFeaturesEpoch", "CoordinatorEpoch"),
}
UNSET = (None, "", -1, bytes(16))


def snake_case(api):
    return "".join(f"_{it.lower()}" if it.isupper() else it for it in api)[1:]


def flatten(value, path, into):
    """Collects the values of each path. The texts of errors are each broker's own."""
    name = path.rpartition(".")[2]
    if isinstance(value, dict):
        for field, inner in value.items():
            flatten(inner, f"{path}.{field}", into)
    elif isinstance(value, list) and value and isinstance(value[0], dict):
        for item in value:
            flatten(item, path, into)
    elif name in CHOSEN:
        into.setdefault(path, []).append(value not in UNSET)
    elif name == "Records" or name.endswith("ErrorMessage"):
        # A batch starts with its offset, its length and its leader's epoch.
        into.setdefault(path, []).extend([(value or b"")[16:]] if name == "Records" else [])
    else:
        into.setdefault(path, []).append(value)
    return into


def observe(peer, api, version):
    with closing(Scene(peer, f"{api}-{version}", api, version)) as scene:
        CALLS[snake_case(api)](scene)
    assert scene.responses, api
    fields = {}
    for case, response in scene.responses.items():
        flatten(response, f"{api}({case})", fields)
    return {path: sorted(values, key=repr) for path, values in fields.items()}


def test_every_difference_is_in_the_manual(peers):
    tidelog, kafka3, _ = peers
    differences = {}
    for api, listed in tidelog.versions.items():
        served = [version for version in listed if api != "Produce" or version >= 3]
        for version in set(kafka3.versions.get(api, [])) - set(served):
            differences[f"{api} v{version}"] = "only Kafka 3.9 serves it"
        for version in served:
            controls = [peer for peer in peers[1:] if version in peer.versions.get(api, [])]
            assert controls, f"no release of Kafka has {api} v{version}"
            ours, *theirs = (observe(peer, api, version) for peer in [tidelog, *controls])
            for path in sorted(set(ours).union(*theirs)):
                if all(ours.get(path, []) != it.get(path, []) for it in theirs):
                    found = [it.get(path) for it in theirs]
                    differences.setdefault(path, f"v{version}: {ours.get(path)} != {found}"[:300])
    assert_documented("Responses", differences)
