"""Copies random ACLs from Apache Kafka, and compares how both clusters answer the same requests.

`TIDELOG_ACL_SEEDS=FIRST..END` chooses other seeds.
"""

import os
from random import Random

import pytest
from harness.logins import Login
from harness.processes import wait_until

from .kafka_acls import CLUSTER, Rule, decisions, set_acls
from .reports import accepting, attempt, last_error, pending
from .secured import SecuredSource, SingleSecuredSite

pytestmark = [pytest.mark.jvm, pytest.mark.tidelog_only]

SEEDS = range(*map(int, os.environ.get("TIDELOG_ACL_SEEDS", "0..4").split("..")))
USERS = ["shop", "audit", "oidc:carol"]
TOPICS = ["pay", "pay.eu", "orders"]
NAMES = [*TOPICS, "pay.new"]
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.1.1"]
PATTERNS = [
    *((name, "literal") for name in [*NAMES, "*", "*", "pay*"]),
    *((name, "prefixed") for name in ["p", "pay", "pay.", "orders", "*"]),
]
CONFIGS = ["describe_configs", "alter_configs"]
OPERATIONS = {
    "topic": ["read", "write", "create", "delete", "alter", *CONFIGS],
    "group": ["read", "delete", *CONFIGS],
    "transactional_id": ["write"],
    "cluster": ["create", "alter", "cluster_action", "idempotent_write", *CONFIGS],
    "token": [],
    "user": ["create_tokens", "describe_tokens"],
}
SUBNETS = ["127.0.0.0/8", "127.0.0.0/24", "127.0.0.2/31", "127.0.1.1/32", "::1/128"]
# Kafka compares these as text, so they match no client there. Each maps to its meaning in Tidelog.
ALIASES = {
    "::ffff:127.0.0.2": "127.0.0.2",
    "0:0:0:0:0:ffff:7f00:101": "127.0.1.1",
    "Group:staff": "User:oidc:carol",
    "Group:*": "User:oidc:carol",
}
ODD_HOSTS = ["::ffff:127.0.0.2", "0:0:0:0:0:ffff:7f00:101", "::1", "localhost", "127.0.0.01"]
ODD_PRINCIPALS = ["Group:staff", "Group:*", "user:shop", "Role:audit"]


@pytest.fixture(scope="module")
def kafka(installed, tmp_path_factory):
    with SecuredSource(tmp_path_factory.mktemp("kafka"), installed.java("kafka4")) as started:
        for topic in TOPICS:
            started.rdkafka.create_topic(name=topic)
        yield started


class Target(SingleSecuredSite):
    def login(self, user):
        """`oidc:carol` is in the group `staff`."""
        if user.startswith("oidc:"):
            name = user.removeprefix("oidc:")
            secret = self.provider.token(name, groups=["staff"])
        else:
            name = user
            secret = self.security("CreateToken", user=user).secret
        return Login(f"User:{user}", self.client, "PLAIN", name, secret)


@pytest.fixture
def site(pytestconfig, tmp_path):
    with Target(tmp_path, pytestconfig.getoption("binary")) as started:
        for user in USERS[:2]:
            started.security("CreateUser", name=user)
        yield started


def ordinary_rule(random, resources=("topic", "topic", "group", "transactional_id", "cluster")):
    resource = random.choice(resources)
    return Rule(
        f"User:{random.choice([*USERS, '*'])}",
        random.choice(["all", "all", "describe", *OPERATIONS[resource]]),
        resource,
        *((CLUSTER, "literal") if resource == "cluster" else random.choice(PATTERNS)),
        random.choice(["allow", "allow", "allow", "deny"]),
        random.choice(["*"] * 4 + HOSTS),
    )


def odd_rules(random):
    """Rules that Tidelog cannot express, or would read differently."""
    rule = lambda **fields: ordinary_rule(random)._replace(**fields)
    return {
        *(rule(host=host, permission="deny") for host in SUBNETS),
        *(rule(host=host, permission="allow") for host in random.sample(SUBNETS, 2)),
        *(rule(host=host) for host in random.sample(ODD_HOSTS, 3)),
        *(rule(principal=principal) for principal in random.sample(ODD_PRINCIPALS, 2)),
        ordinary_rule(random, ["token"]),
        ordinary_rule(random, ["user"]),
    }


def as_in_tidelog(rule):
    return Rule(*(ALIASES.get(field, field) for field in rule))


def allowed(cluster):
    return {
        (login.principal, host, *action)
        for login in map(cluster.login, USERS)
        for host in HOSTS
        for action, is_allowed in decisions(cluster, login, NAMES, host).items()
        if is_allowed
    }


def expected_here(kafka, rules):
    """Gives Kafka `rules`, and returns what it allows, apart from one known difference.

    In Kafka, `Create` on the cluster overrides a denial on a topic, and `Write` on a topic overrides
    a denial of `IdempotentWrite`. In Tidelog, a denial always wins.
    """
    grants = [
        Rule("User:*", "create", "topic", "*"),
        Rule("User:*", "idempotent_write", "cluster", CLUSTER),
    ]
    set_acls(kafka, [*grants, *(rule for rule in rules if rule.permission == "deny")])
    undenied = allowed(kafka)
    set_acls(kafka, rules)
    overridden = {grant.operation for grant in grants}
    return {found for found in allowed(kafka) if found in undenied or overridden.isdisjoint(found)}


def start_mirror(kafka, site):
    mirror = site.add_source(kafka.file_for("admin"))
    mirror.run("create", "--topics", "|".join(TOPICS), "--acls")
    for topic in TOPICS:
        mirror.wait_for_end(topic, 0)
    wait_until(lambda: site.security("ListAcls").acls or pending(mirror), "the first ACLs")
    return mirror


def allowed_with_consent(kafka, rules, odd, items):
    """What Kafka allows without the denials that `items` name, and with the grants they name."""
    named = {
        rule
        for rule in odd
        for item, description in items.items()
        if item.rpartition(":")[0] == f"acl:{rule.principal}"
        and (rule.host == "*" or rule.host in description)
        and rule.resource.replace("_", "") in description.lower().replace(" ", "")
    }
    denials = {rule for rule in named if rule.permission == "deny"}
    grants = set(map(as_in_tidelog, named - denials))
    set_acls(kafka, rules - denials | grants)
    found = allowed(kafka)
    set_acls(kafka, rules)
    return found


@pytest.mark.parametrize("seed", SEEDS)
def test_both_clusters_agree_on_rules_that_tidelog_can_express(kafka, site, seed):
    random = Random(seed)
    rules = [ordinary_rule(random) for _ in range(45)]
    after = expected_here(kafka, rules[15:])
    before = expected_here(kafka, rules[:30])
    mirror = start_mirror(kafka, site)
    mirror.run("verify")
    assert allowed(site) == before

    set_acls(kafka, rules[15:])
    mirror.run("promote", "--all")
    assert allowed(site) == after != before


@pytest.mark.parametrize("seed", SEEDS)
def test_a_copy_allows_nothing_that_kafka_denies_without_consent(kafka, site, seed):
    random = Random(seed)
    ordinary = {ordinary_rule(random) for _ in range(40)}
    odd = odd_rules(random)
    # Wide grants make it likely that a lost denial changes a decision.
    ordinary |= {
        Rule(f"User:{random.choice([*USERS, '*'])}", "all", resource, "*")
        for resource in ("topic", "group", "transactional_id")
    }
    rules = ordinary | odd
    # A denial that arrives later must withdraw the grants that the mirror has already copied.
    set_acls(kafka, ordinary if seed % 2 else rules)
    mirror = start_mirror(kafka, site)
    set_acls(kafka, rules)
    verified = attempt(mirror, "verify")
    assert allowed(site) - allowed(kafka) == set()

    items = pending(mirror)
    assert verified.returncode == (1 if items else 0), verified.stderr
    assert all(item in verified.stderr for item in items)
    early = dict(random.sample(sorted(items.items()), len(items) // 2))
    rest = items.keys() - early.keys()
    mirror.pause()
    limits = [allowed_with_consent(kafka, rules, odd, given) for given in (early, items)]
    mirror.run("resume")
    for item in early:
        mirror.run("accept", item)
    attempt(mirror, "verify")
    assert pending(mirror).keys() == rest
    assert allowed(site) - limits[0] == set()

    action = "failover" if seed % 4 < 2 else "promote"
    if rest:
        refusal = last_error(mirror, action, "--all")
        assert {item for item in items if item in refusal} == rest
    mirror.run(action, "--all", *accepting(rest))
    promoted = allowed(site)
    assert promoted - limits[1] == set()

    # The pass after a consent releases the withheld grants, and none follows a failover.
    if action == "failover" and rest:
        return
    # Only a denial that matches more here may still apply.
    denials = (rule for rule in odd if rule.permission == "deny" and rule.host not in SUBNETS)
    assert expected_here(kafka, ordinary | set(map(as_in_tidelog, denials))) - promoted == set()


def test_consent_to_one_denial_does_not_cover_the_next(kafka, site):
    grants = [Rule("User:shop", "all", "topic", topic) for topic in ("pay", "orders")]
    denial = Rule("User:shop", "write", "topic", "orders", permission="deny", host="127.0.0.0/8")

    def writable():
        attempt(mirror, "verify")
        found = decisions(site, site.login("shop"), TOPICS)
        return {topic for topic in TOPICS if found["write", "topic", topic]}

    set_acls(kafka, [*grants, denial])
    mirror = start_mirror(kafka, site)
    assert writable() == {"pay"}
    (first,) = pending(mirror)
    mirror.run("accept", first)
    assert writable() == {"pay", "orders"}
    set_acls(kafka, [*grants, denial, denial._replace(host="127.0.0.0/24")])
    assert "acl:User:shop:" in last_error(mirror, "promote", "--all", "--accept", first)
    assert writable() == {"pay"}
    set_acls(kafka, grants)
    assert writable() == {"pay", "orders"}
    assert pending(mirror) == {}
