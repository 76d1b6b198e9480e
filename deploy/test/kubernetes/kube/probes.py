"""Runs a container's startup, readiness and liveness probes."""

import http.client
import socket
import ssl
import threading
from collections.abc import Callable, Iterator

from .api import Object
from .tasks import Failure

# The kubelet does not verify the certificate of an HTTPS probe.
UNVERIFIED = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
UNVERIFIED.check_hostname = False
UNVERIFIED.verify_mode = ssl.CERT_NONE


def verdicts(probe: Object, attempt: Callable[[], bool], exited: threading.Event) -> Iterator[bool]:
    """Yields each result that has reached its threshold, until the container has exited."""
    last, streak = False, 0
    delay = probe.get("initialDelaySeconds", 0.5)
    while not exited.wait(delay):
        result = attempt()
        streak = streak + 1 if result == last else 1
        last = result
        if streak >= probe["successThreshold" if result else "failureThreshold"]:
            yield result
        delay = probe["periodSeconds"]


def request(action: Object, container: Object, address: str, timeout: float) -> str | None:
    """Performs an httpGet or tcpSocket action, and returns why it failed."""
    target = action.get("httpGet") or action.get("tcpSocket")
    if not target:
        raise Failure(f"unsupported action {action}")
    named = {port.get("name"): port["containerPort"] for port in container.get("ports", [])}
    port = named.get(target["port"], target["port"])
    try:
        if "tcpSocket" in action:
            socket.create_connection((address, port), timeout).close()
            return None
        connection = (
            http.client.HTTPSConnection(address, port, timeout=timeout, context=UNVERIFIED)
            if target["scheme"] == "HTTPS"
            else http.client.HTTPConnection(address, port, timeout=timeout)
        )
        connection.request("GET", target["path"], headers={"Connection": "close"})
        with connection.getresponse() as response:
            body = response.read().decode(errors="replace")
            return None if 200 <= response.status < 400 else f"status {response.status}: {body}"
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
