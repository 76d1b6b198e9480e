"""Resolves a container's variables, and the references to them in its command."""

import base64
import re

from .api import Caches, Object
from .tasks import Failure


class Missing(Exception):
    """An object or key that a pod needs does not exist yet. The kubelet waits for it."""


def read_source(caches: Caches, namespace: str, kind: str, source: Object) -> dict[str, bytes]:
    """Returns the keys of a Secret or ConfigMap; `kind` starts with "secret" or "configMap"."""
    name = source.get("name") or source["secretName"]
    is_secret = kind.startswith("secret")
    item = (caches.secrets if is_secret else caches.config_maps).get(namespace, name)
    if item is None:
        if source.get("optional"):
            return {}
        raise Missing(f"{'Secret' if is_secret else 'ConfigMap'} {name} not found")
    encoded = item.get("data" if is_secret else "binaryData", {})
    plain = {} if is_secret else item.get("data", {})
    return {
        **{key: base64.b64decode(value) for key, value in encoded.items()},
        **{key: value.encode() for key, value in plain.items()},
    }


def read_field(pod: Object, path: str) -> str:
    """Returns a field of the downward API."""
    if match := re.fullmatch(r"metadata\.(labels|annotations)\['(.+)'\]", path):
        return str(pod["metadata"].get(match[1], {}).get(match[2], ""))
    section, field = path.split(".")
    value = pod[section][field]
    if not isinstance(value, str):
        raise Failure(f"unsupported fieldRef {path}")
    return value


def expand(text: str, variables: dict[str, str]) -> str:
    """Replaces $(NAME) and $$. A reference to an undefined variable stays as it is."""
    return re.sub(
        r"\$\$|\$\(([^)]*)\)",
        lambda match: "$" if match[1] is None else variables.get(match[1], match[0]),
        text,
    )


def resolve(caches: Caches, pod: Object, container: Object) -> dict[str, str]:
    namespace = pod["metadata"]["namespace"]
    variables = _service_links(caches, pod)
    for entry in container.get("envFrom", []):
        kind = "secretRef" if "secretRef" in entry else "configMapRef"
        for key, content in read_source(caches, namespace, kind, entry[kind]).items():
            variables[entry.get("prefix", "") + key] = content.decode()
    for entry in container.get("env", []):
        if "valueFrom" not in entry:
            variables[entry["name"]] = expand(entry.get("value", ""), variables)
        elif (value := _read_reference(caches, pod, entry["valueFrom"])) is not None:
            variables[entry["name"]] = value
    return variables


def _read_reference(caches: Caches, pod: Object, reference: Object) -> str | None:
    [(kind, source)] = reference.items()
    if kind == "fieldRef":
        return read_field(pod, source["fieldPath"])
    if kind not in ("secretKeyRef", "configMapKeyRef"):
        raise Failure(f"unsupported variable source {kind}")
    keys = read_source(caches, pod["metadata"]["namespace"], kind, source)
    if source["key"] in keys:
        return keys[source["key"]].decode()
    if source.get("optional"):
        return None
    raise Missing(f"key {source['key']} not found in {source['name']}")


def _service_links(caches: Caches, pod: Object) -> dict[str, str]:
    """A service named tidelog adds TIDELOG_* variables, which the broker takes for settings."""
    linked = pod["metadata"]["namespace"] if pod["spec"].get("enableServiceLinks") else None
    variables = {}
    for service in caches.services.all():
        namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
        address = service["spec"].get("clusterIP", "None")
        if address != "None" and (namespace == linked or name == "kubernetes"):
            prefix = name.upper().replace("-", "_")
            port = service["spec"]["ports"][0]["port"]
            variables[f"{prefix}_SERVICE_HOST"] = address
            variables[f"{prefix}_SERVICE_PORT"] = str(port)
            variables[f"{prefix}_PORT"] = f"tcp://{address}:{port}"
    return variables
