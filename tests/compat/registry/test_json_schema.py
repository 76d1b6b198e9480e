"""Compares the broker's validation with other implementations, on inputs from a fixed seed."""

import json
import random
from collections.abc import Callable
from typing import Any

import pytest
from confluent_kafka import KafkaError
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient
from harness.installed import Installed
from harness.processes import TIMEOUT_S, run
from harness.rdkafka import Rdkafka
from jsonschema import Draft7Validator, Draft202012Validator

pytestmark = pytest.mark.tidelog_only

SEED = 63
KEYS = ["a", "b", "ab"]
SCALARS = [None, True, False, -1, 2, 2.0, 2.5, 6, "", "a", "ab", "é😀"]
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]


def random_value(rng: random.Random, depth: int = 2) -> object:
    kind = rng.randrange(3) if depth else 0
    if kind == 0:
        return rng.choice(SCALARS)
    members = {key: random_value(rng, depth - 1) for key in rng.sample(KEYS, rng.randrange(4))}
    return members if kind == 1 else list(members.values())


def random_schema(rng: random.Random, draft: type, depth: int = 2) -> dict[str, Any]:
    def sub() -> dict[str, Any]:
        return random_schema(rng, draft, depth - 1)

    def child() -> object:
        # Only a member or an item refers back, so that validation ends.
        references = [{"$ref": "#"}]
        if draft is Draft202012Validator:
            references.append({"$dynamicRef": "#node"})
        return rng.choice([sub(), sub(), False, *references])

    keywords: dict[str, Callable[[], object]] = {
        "type": lambda: rng.sample(TYPES, rng.randint(1, 4)),
        "enum": lambda: [random_value(rng, 1) for _ in range(6)],
        "multipleOf": lambda: rng.choice([0.5, 2, 3]),
        "pattern": lambda: rng.choice(["^a", "b$", "^..$"]),
        "required": lambda: rng.sample(KEYS, 1),
        "uniqueItems": lambda: True,
    }
    for bound in ["minimum", "exclusiveMaximum", "maxLength", "minItems", "maxProperties"]:
        keywords[bound] = lambda: rng.randrange(3)
    if depth:
        keywords |= dict.fromkeys(["allOf", "anyOf", "oneOf"], lambda: [sub(), sub()])
        keywords |= dict.fromkeys(["not", "if", "then", "else", "propertyNames"], sub)
        keywords |= dict.fromkeys(["items", "contains", "additionalProperties"], child)
        keywords["properties"] = lambda: {key: child() for key in rng.sample(KEYS, 2)}
        keywords["patternProperties"] = lambda: {"^a": child()}
        if draft is Draft7Validator:
            keywords["dependencies"] = lambda: {"a": ["b"], "ab": sub()}
        else:
            keywords |= dict.fromkeys(["unevaluatedProperties", "unevaluatedItems"], child)
            keywords["prefixItems"] = lambda: [child()]
            keywords["dependentSchemas"] = lambda: {"a": sub()}
    return {name: keywords[name]() for name in rng.sample(list(keywords), 1 + depth)}


def random_document(rng: random.Random, draft: type) -> dict[str, Any]:
    schema = {"$schema": draft.META_SCHEMA["$schema"], **random_schema(rng, draft)}
    if draft is Draft7Validator:
        return schema
    # The document extends a base, whose dynamic references then lead back to the document.
    base = {"$id": "base", "$dynamicAnchor": "node", **random_schema(rng, draft)}
    extension = {"$id": "https://schemas.invalid/root", "$dynamicAnchor": "node", "$ref": "base"}
    return {**schema, **extension, "$defs": {"base": base}}


def random_pattern(rng: random.Random, depth: int = 2) -> str:
    classes = [r"\d", r"\w", r"\W", r"\s", r"\p{L}", r"\P{Ll}", "[a-é]", r"[^a\s]", r"[\d[]"]
    atoms = ["a", "b", "é", ".", r"\u{1F600}", r"\x61", *classes]

    def term() -> str:
        quantifier = rng.choice(["", "", "*", "+", "?", "{2}", "{1,2}?"])
        kind = rng.randrange(8 if depth else 6)
        if kind < 5:
            return rng.choice(atoms) + quantifier
        if kind == 5:
            return rng.choice(["^", "$", r"\b"])
        inner = "|".join(random_pattern(rng, depth - 1) for _ in range(rng.randint(1, 2)))
        if kind == 6:
            return f"({inner}){quantifier}"
        return f"(?{rng.choice(['=', '!', '<=', '<!'])}{inner})"

    return "".join(term() for _ in range(rng.randint(1, 3)))


def assert_verdicts(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, cases: list[tuple[object, object, bool]]
) -> None:
    """Each case has a schema, a value, and whether a validating topic must accept the value."""
    assert 0.1 < sum(is_valid for _, _, is_valid in cases) / len(cases) < 0.9
    topic = rdkafka.create_topic(config={"value.schema.validation": "full"})
    registry.set_compatibility(f"{topic}-value", "NONE")
    # A bad record fails its whole batch.
    producer = rdkafka.producer(acks="all", batch_num_messages=1, linger_ms=0)
    producer.list_topics(topic, TIMEOUT_S)
    errors = {}
    for index, (schema, value, _) in enumerate(cases):
        schema_id = registry.register_schema(f"{topic}-value", Schema(json.dumps(schema), "JSON"))
        record = b"\0" + schema_id.to_bytes(4, "big") + json.dumps(value).encode()
        producer.produce(
            topic, record, on_delivery=lambda error, _, index=index: errors.update({index: error})
        )
    assert producer.flush(TIMEOUT_S) == 0
    assert {error.code() for error in errors.values() if error} == {KafkaError.INVALID_RECORD}
    assert [case for index, case in enumerate(cases) if case[2] != (errors[index] is None)] == []


@pytest.mark.slow
@pytest.mark.parametrize("draft", [Draft7Validator, Draft202012Validator])
def test_validation_agrees_with_the_jsonschema_package(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, draft: type
) -> None:
    rng = random.Random(SEED)
    schemas = [random_document(rng, draft) for _ in range(120)]
    pairs = [(schema, random_value(rng)) for schema in schemas for _ in range(10)]
    cases = [(schema, value, draft(schema).is_valid(value)) for schema, value in pairs]
    assert_verdicts(rdkafka, registry, cases)


@pytest.mark.slow
def test_patterns_agree_with_node(
    rdkafka: Rdkafka, registry: SchemaRegistryClient, installed: Installed
) -> None:
    rng = random.Random(SEED)
    # Without the prefix, V8 also tries assertions between the halves of a surrogate pair.
    patterns = [f"^{rng.choice(['', '[^]*'])}{random_pattern(rng)}" for _ in range(120)]
    pairs = [
        (pattern, "".join(rng.choices("aabéB1 [\r\u00a0😀", k=rng.randrange(6))))
        for pattern in patterns
        for _ in range(10)
    ]
    script = """const pairs = JSON.parse(require("fs").readFileSync(0, "utf8"));
        console.log(JSON.stringify(pairs.map(([p, text]) => new RegExp(p, "u").test(text))));"""
    verdicts = json.loads(run([*installed.node(), "-e", script], json.dumps(pairs)).stdout)
    cases = [
        ({"pattern": pattern}, text, verdict)
        for (pattern, text), verdict in zip(pairs, verdicts, strict=True)
    ]
    assert_verdicts(rdkafka, registry, cases)
