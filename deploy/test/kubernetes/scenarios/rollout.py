"""The scenario of docs/deploy/helm.md that restarts pods and changes certificates."""

import socket
import ssl
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from kube.tasks import run, say, wait_until

from . import helm, kustomize
from .brokers import NAMESPACE, TOPIC, check, observe
from .load import Load
from .page import Page
from .stage import Stage

BROKERS = (1, 2, 3)
KAFKA_PORT = 9092
INTERNAL_PORT = 7171
EXTERNAL_KAFKA_PORT = 9094
# How long a rollout must stand still while a broker is down.
BLOCKED_SECONDS = 30


def rollout(stage: Stage) -> None:
    """Add external clients while a broker is down, renew the certificates, and reinstall."""
    page, load = helm.install(stage)
    check_own_keys(stage)
    check_network_policy(stage)
    roll_out_with_a_broker_down(stage, page, load)
    with stage.brokers.undisturbed(*BROKERS):
        renew(stage, page)
        load.finish()
    # This client starts after the renewal, which must have kept the external names.
    external = connect_from_outside(stage)
    # The load balancer must follow a broker to its new pod.
    kustomize.lose_volume(stage, page)
    external.finish()
    reinstall(stage, page)


def end_offsets(stage: Stage) -> list[int]:
    [topic] = stage.brokers.query("topic", "describe", TOPIC)["items"]
    return [partition["high_watermark"] for partition in topic["partitions"]]


def reinstall(stage: Stage, page: Page) -> None:
    before = end_offsets(stage)
    page.follow("Uninstall", slice(1))
    check(not any(map(stage.brokers.pod, BROKERS)), "the pods are gone")
    check(all(map(stage.brokers.claim, BROKERS)), "the volumes remain")
    install = page.blocks("Install")[0]
    stage.shell.run(install[install.index("helm install") :])
    stage.brokers.wait_healthy(3)
    check(end_offsets(stage) == before, "a new install finds the same records")


def check_own_keys(stage: Stage) -> None:
    """Searches all files of each broker's container for every private key and the admin token."""
    certs = stage.checkout / "certs"
    # The second line of a key's base64 differs from that of every other key.
    secrets = {key.read_text().splitlines()[2]: key for key in certs.rglob("*.key")}
    secrets[(certs / "clients/admin/token").read_text().strip()] = certs / "clients/admin/token"
    for broker in BROKERS:
        process = Path(f"/proc/{stage.brokers.container(broker).pid}")
        search = ["grep", "-rahoF", "--exclude-dir=proc", "--exclude-dir=dev", "--file=-"]
        lines = run(*search, f"{process}/root/", process / "environ", stdin="\n".join(secrets))
        found = {str(secrets[line].relative_to(certs)) for line in lines.split()}
        own = {f"broker-{broker}/{name}.key" for name in ("server", "broker")}
        expected = own | {"clients/monitor/client.key"}
        check(found == expected, f"broker {broker} can read {expected}, not {found}")


def check_network_policy(stage: Stage) -> None:
    other_pod = stage.cluster.network.add_pod()
    address = stage.brokers.pod(1)["status"]["podIP"]

    def connects(port: int) -> bool:
        command = other_pod.command("timeout", 5, "bash", "-c", f": </dev/tcp/{address}/{port}")
        return subprocess.call(command) == 0

    check(connects(KAFKA_PORT), "another pod can reach the Kafka port")
    check(not connects(INTERNAL_PORT), "another pod cannot reach the internal port")


def roll_out_with_a_broker_down(stage: Stage, page: Page, load: Load) -> None:
    brokers = stage.brokers
    old = {broker: brokers.container(broker) for broker in BROKERS}
    needed = {broker: brokers.process(broker) for broker in (1, 3)}
    brokers.crash(2)
    with brokers.one_at_a_time():
        following = ThreadPoolExecutor().submit(page.follow, "External clients")
        wait_until(
            "the rollout deletes pod 3", lambda: brokers.is_terminating(3) or following.done()
        )
        if following.done():
            check(False, f"the rollout waits for broker 2:\n{following.result()}")
        for _ in observe(BLOCKED_SECONDS):
            running = {broker: brokers.process(broker) for broker in needed}
            check(running == needed, "brokers 1 and 3 keep running")
        load.expect_progress()
        say("the rollout has stopped no broker; broker 2 comes back")
        brokers.revive(2)
        following.result()
    brokers.wait_healthy(3)
    for broker in BROKERS:
        check(brokers.container(broker) is not old[broker], f"pod {broker} was replaced")
    load.expect_progress()


def served_expiry(stage: Stage, broker: int) -> int:
    """Returns when the certificate of a broker's Kafka listener expires."""
    tls = ssl.create_default_context(cafile=stage.checkout / "certs/clients/admin/ca.pem")
    name = f"tidelog-{broker}.tidelog-brokers.{NAMESPACE}.svc"
    with tls.wrap_socket(
        socket.create_connection((name, KAFKA_PORT)), server_hostname=name
    ) as peer:
        certificate = peer.getpeercert()
    assert certificate
    return ssl.cert_time_to_seconds(str(certificate["notAfter"]))


def renew(stage: Stage, page: Page) -> None:
    before = {broker: served_expiry(stage, broker) for broker in BROKERS}
    page.follow("Renew certificates")
    wait_until(
        "every broker serves a certificate that expires later",
        lambda: all(served_expiry(stage, broker) > before[broker] for broker in BROKERS),
        interval=2,
    )


def connect_from_outside(stage: Stage) -> Load:
    """Creates the DNS records that the page asks for, and starts a client outside the cluster."""
    public = stage.cluster.dns.public
    for broker in BROKERS:
        service = stage.cluster.caches.services.get(NAMESPACE, f"tidelog-{broker}-external") or {}
        check(service, f"broker {broker} has an external service")
        public[f"broker{broker}.example.com"] = service["status"]["loadBalancer"]["ingress"][0][
            "ip"
        ]
    bootstrap = ",".join(f"{name}:{EXTERNAL_KAFKA_PORT}" for name in public)
    outside = stage.cluster.network.add_outside()
    return stage.start_load("external-client", helm.credentials(stage), outside, bootstrap)
