"""Steps that use the schema registry's REST API, on the value subject of a topic."""

import json

LEVELS = ("NONE", "FULL", "BACKWARD_TRANSITIVE", "FORWARD")


def subject(tenant, role):
    return f"{tenant.name(role)}-value"


def versions(tenant, role):
    path = f"/subjects/{subject(tenant, role)}/versions"
    numbers = tenant.site.registry("GET", path)
    if isinstance(numbers, int):
        return []
    return [tenant.site.registry("GET", f"{path}/{number}") for number in numbers]


def register(tenant, rng, role):
    field = {"name": f"f{tenant.step_number}", "type": "int"}
    field |= rng.choice([{}, {"default": 0}, {"default": 1}])
    schema = json.dumps({"type": "record", "name": f"R{tenant.seed}", "fields": [field]})
    path = f"/subjects/{subject(tenant, role)}/versions"
    response = tenant.site.registry("POST", path, {"schema": schema})
    return response if isinstance(response, int) else "registered"


def delete_version(tenant, rng, role):
    if found := versions(tenant, role):
        path = f"/subjects/{subject(tenant, role)}/versions/{rng.choice(found)['version']}"
        tenant.site.registry("DELETE", path)


def delete(tenant, rng, role):
    for query in rng.choice([[""], ["", "?permanent=true"]]):
        tenant.site.registry("DELETE", f"/subjects/{subject(tenant, role)}{query}")
        tenant.has_purged_subject |= bool(query)


def set_level(tenant, rng, role):
    body = {"compatibility": rng.choice(LEVELS)}
    return tenant.site.registry("PUT", f"/config/{subject(tenant, role)}", body)


def set_mode(tenant, rng, role):
    body = {"mode": rng.choice(["READONLY", "READWRITE"])}
    return tenant.site.registry("PUT", f"/mode/{subject(tenant, role)}", body)


def inspect(tenant, _rng, role):
    name = subject(tenant, role)
    for label, what, path in [
        ("schema-history", "level", f"/config/{name}"),
        (
            "schemas" if versions(tenant, role) else "schemas/empty",
            "effective level",
            f"/config/{name}?defaultToGlobal=true",
        ),
        ("schema-history", "mode", f"/mode/{name}"),
        ("schemas/modes", "effective mode", f"/mode/{name}?defaultToGlobal=true"),
        ("schema-history/numbers", "versions", f"/subjects/{name}/versions"),
        ("schema-history/numbers", "all versions", f"/subjects/{name}/versions?deleted=true"),
    ]:
        tenant.observe(label, what, tenant.site.registry("GET", path))
    return [json.loads(version["schema"]) for version in versions(tenant, role)]
