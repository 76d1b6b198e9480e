"""Scenarios of docs/deploy/kubernetes.md."""

import base64

from kube.tasks import run, wait_until

from .brokers import TOPIC, check
from .load import Load
from .page import Page
from .stage import Stage, Version


def install(stage: Stage, version: Version) -> tuple[Page, Load]:
    """Starts the Kustomize base of a version, and a client with the token that the page creates."""
    stage.check_out(version)
    page = stage.page(version, "kubernetes.md")
    # The second block validates the manifests, for which it needs PyPI.
    page.follow("Create an overlay", slice(1))
    page.follow("Create the Secrets")
    page.follow("Start")
    run("kubectl", "create", "namespace", "shop")
    page.follow("Connect clients")
    stage.brokers.admin("topic", "create", TOPIC, "--partitions", "6")
    stage.brokers.admin("acl", "grant", "billing", "--produce", TOPIC)
    secrets = stage.cluster.caches.secrets
    secret = wait_until("the token's Secret exists", lambda: secrets.get("shop", "tidelog"))
    token = base64.b64decode(secret["data"]["token"]).decode().strip()
    return page, stage.start_load("client", {"sasl.mechanism": "PLAIN", "sasl.password": token})


def lose_volume(stage: Stage, page: Page) -> None:
    """Loses the volume of broker 2, and replaces it as a page says."""
    brokers = stage.brokers
    claim = brokers.claim(2)["metadata"]["uid"]
    records = brokers.stored_records(2)
    with brokers.undisturbed(1, 3):
        brokers.lose_volumes(2)
        page.follow("Replace a lost volume")
        brokers.wait_healthy(3)
    check(brokers.claim(2)["metadata"]["uid"] != claim, "broker 2 has a new volume")
    check(records and records <= brokers.stored_records(2), "broker 2 holds all its records again")


def base(stage: Stage) -> None:
    """Start the Kustomize base, replace a lost volume, add two brokers and remove one."""
    page, load = install(stage, stage.current)
    lose_volume(stage, page)
    with stage.brokers.undisturbed(1, 2, 3):
        page.follow("Add brokers")
        stage.brokers.wait_healthy(5)
        page.follow("Remove a broker")
        stage.brokers.wait_healthy(4)
    load.finish()
