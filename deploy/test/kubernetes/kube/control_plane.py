"""Starts the real Kubernetes programs."""

import json
import os
import secrets
import subprocess
from pathlib import Path

from . import network
from .api import PORT, Api
from .tasks import Failure, run, spawn, wait_until

PROGRAMS = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kube-proxy"]


class ControlPlane:
    """The running programs. `KUBECONFIG` points at them, as the cluster's administrator."""

    def __init__(self, folder: Path, logs: Path) -> None:
        self._folder = folder
        self._logs = logs
        self.key = folder / "key.pem"
        self.certificate = folder / "certificate.pem"
        folder.mkdir()
        token = secrets.token_hex()
        self._write_credentials(token)
        self.api = Api(self.certificate, token)
        self._start("etcd", f"--data-dir={folder}/etcd", "--unsafe-no-fsync")
        self._start_api_server()
        self._start_controllers()

    def _write_credentials(self, token: str) -> None:
        names = f"IP:127.0.0.1,IP:{network.CONTROL_PLANE},IP:10.96.0.1,DNS:kubernetes.default.svc"
        run(
            *(
                "openssl",
                "req",
                "-x509",
                "-newkey",
                "rsa:2048",
                "-nodes",
                "-subj",
                "/CN=kubernetes",
            ),
            *("-addext", f"subjectAltName={names}", "-keyout", self.key, "-out", self.certificate),
        )
        (self._folder / "tokens").write_text(f"{token},admin,1,system:masters\n")
        server = {
            "server": f"https://127.0.0.1:{PORT}",
            "certificate-authority": str(self.certificate),
        }
        config = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": server}],
            "users": [{"name": "admin", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
        path = self._folder / "kubeconfig"
        path.touch(0o600)
        path.write_text(json.dumps(config))
        os.environ["KUBECONFIG"] = str(path)

    def _start_api_server(self) -> None:
        self._start(
            "kube-apiserver",
            "--etcd-servers=http://127.0.0.1:2379",
            f"--advertise-address={network.CONTROL_PLANE}",
            f"--tls-cert-file={self.certificate}",
            f"--tls-private-key-file={self.key}",
            f"--token-auth-file={self._folder}/tokens",
            "--authorization-mode=RBAC",
            f"--service-account-key-file={self.key}",
            f"--service-account-signing-key-file={self.key}",
            "--service-account-issuer=https://kubernetes.default.svc",
            f"--service-cluster-ip-range={network.SERVICES}",
            "--kubelet-preferred-address-types=InternalIP",
            # Only the node lifecycle controller would remove this plugin's taint.
            "--disable-admission-plugins=TaintNodesByCondition",
            # Copy a node's zone to its pods, which is the default since Kubernetes 1.35.
            "--enable-admission-plugins=PodTopologyLabels",
            "--feature-gates=PodTopologyLabelsAdmission=true",
            # Pass kubectl's WebSocket on to the kubelet, whose stand-in does not speak SPDY.
            "--feature-gates=TranslateStreamCloseWebsocketRequests=false",
        )
        wait_until("the API server is ready", lambda: self.api.open("GET", "/readyz").read())

    def _start_controllers(self) -> None:
        config = f"--kubeconfig={os.environ['KUBECONFIG']}"
        single = [config, "--leader-elect=false", "--secure-port=0"]
        self._start(
            "kube-controller-manager",
            *single,
            # The nodes send no heartbeats, and their volumes need no attaching.
            "--controllers=*,-nodelifecycle,-attachdetach",
            f"--root-ca-file={self.certificate}",
            f"--service-account-private-key-file={self.key}",
            f"--flex-volume-plugin-dir={self._folder}/plugins",
        )
        self._start("kube-scheduler", *single)

    def start_proxy(self, node: str) -> None:
        self._start(
            "kube-proxy",
            f"--kubeconfig={os.environ['KUBECONFIG']}",
            f"--hostname-override={node}",
            f"--cluster-cidr={network.PODS_AND_OUTSIDE}",
            # These settings belong to the whole machine, not to the network namespace.
            "--conntrack-max-per-core=0",
            "--oom-score-adj=0",
        )

    def _start(self, program: str, *options: str) -> None:
        path = self._logs / f"{program}.log"
        with path.open("w") as log:
            process = subprocess.Popen(
                [program, *options], stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

        def watch() -> None:
            raise Failure(f"{program} exited with {process.wait()}: see {path}")

        spawn(watch)
