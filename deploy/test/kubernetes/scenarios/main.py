"""The command line. Runs each scenario in a child process with its own namespaces."""

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path

from kube import control_plane, images, policies
from kube.tasks import Failure, run

from . import argo_cd, helm, kustomize, lost_quorum, rollout
from .stage import PROJECT, RELEASED, RELEASED_CHART, Stage, Version

SCENARIOS: dict[str, Callable[[Stage], None]] = {
    "scale": helm.scale,
    "rollout": rollout.rollout,
    "upgrade": helm.upgrade,
    "old-chart": helm.old_chart,
    "argo-cd": argo_cd.argo_cd,
    "lost-quorum": lost_quorum.lost_quorum,
    "recovery": lost_quorum.recovery,
    "kustomize": kustomize.base,
}
TOOLS = ["kubectl", "helm", "ip", "iptables", "unshare", "nsenter", "setpriv", "openssl", "strip"]
ISOLATE = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
# The exit code if this machine cannot run the scenarios.
NOT_HERE = 3


def parse_arguments() -> argparse.Namespace:
    scenarios = "\n".join(f"  {name:13}{scenario.__doc__}" for name, scenario in SCENARIOS.items())
    parser = argparse.ArgumentParser(
        description="Follows the manual's Kubernetes pages on a real control plane, under load.",
        epilog=f"scenarios:\n{scenarios}\n\nNeeds root, and these programs on PATH:\n"
        f"  {' '.join(control_plane.PROGRAMS)}\n  {' '.join(TOOLS)}\n"
        f"Exits with {NOT_HERE} if this machine lacks any of that.",
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help="default: all")
    parser.add_argument("--binary", type=Path, required=True, help="the tidelog binary to test")
    parser.add_argument("--released-binary", type=Path, help=f"the binary of commit {RELEASED}")
    parser.add_argument(
        "--python",
        type=Path,
        default=Path(os.environ.get("CARGO_TARGET_DIR", PROJECT / "target"))
        / "compat/python/bin/python",
        help="a Python with confluent-kafka (default: the one from tests/compat/install)",
    )
    parser.add_argument("--keep", action="store_true", help="keep the logs of a successful run")
    parser.add_argument("--inside", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    arguments.scenarios = arguments.scenarios or list(SCENARIOS)
    if unknown := set(arguments.scenarios) - SCENARIOS.keys():
        parser.error(f"unknown scenario {min(unknown)}")
    if "upgrade" in arguments.scenarios and not (arguments.released_binary or arguments.inside):
        parser.error("the scenario upgrade needs --released-binary")
    return arguments


def find_lack(python: Path) -> str | None:
    """Returns why this machine cannot run the scenarios."""
    if missing := [tool for tool in control_plane.PROGRAMS + TOOLS if not shutil.which(tool)]:
        return f"not on PATH: {', '.join(missing)}"
    if os.geteuid() != 0:
        return "the scenarios need root"
    if not policies.FILTER_BRIDGE.exists():
        return "the kernel module br_netfilter is not loaded"
    probe = "ip link add probe type bridge && ip link add type veth && iptables -t nat -N probe"
    try:
        run(*ISOLATE, "sh", "-c", probe)
        run(python, "-c", "import confluent_kafka")
    except (Failure, OSError) as error:
        return str(error)
    return None


def versions(work: Path) -> tuple[Version, Version, Version]:
    """Returns the current version, the released one, and the released chart with today's image."""
    current = Version(work / "current", work / "current/image")
    released = Version(work / "released", work / "released/image")
    return current, released, Version(work / "released-chart", current.image)


def unpack(commit: str, version: Version) -> None:
    archive = version.sources.with_suffix(".tar")
    run("git", "-C", PROJECT, "archive", "-o", archive, commit, "deploy", "docs/deploy")
    shutil.unpack_archive(archive, version.sources)


def prepare(work: Path, arguments: argparse.Namespace) -> None:
    """Copies all inputs, so that a build or an edit during the run does not change them."""
    current, released, old_chart = versions(work)
    for folder in ("deploy", "docs/deploy"):
        shutil.copytree(PROJECT / folder, current.sources / folder)
    images.build(current.sources, arguments.binary.resolve(), current.image)
    if "old-chart" in arguments.scenarios:
        unpack(RELEASED_CHART, old_chart)
    if "upgrade" in arguments.scenarios:
        unpack(RELEASED, released)
        images.build(released.sources, arguments.released_binary.resolve(), released.image)
        images.index_libraries(released.image)


def run_isolated(name: str, work: Path, arguments: argparse.Namespace) -> bool:
    print(f"== {name}: {SCENARIOS[name].__doc__}", flush=True)
    started = time.monotonic()
    script = Path(__file__).resolve().parents[1] / "run"
    options = ["--inside", str(work), "--binary", arguments.binary]
    command = [sys.executable, str(script), *options, "--python", arguments.python.absolute(), name]
    # The user's proxies, contexts and credentials must not reach the cluster.
    variables = {"PATH": os.environ["PATH"], "HOME": str(work / name), "LANG": "C.UTF-8"}
    # As process 1, bash reaps orphans. All other processes end with it.
    init = ["bash", "-c", '"$@"; exit', "init"]
    end_with_parent = ["setpriv", "--pdeathsig", "KILL"]
    code = subprocess.call(
        [*end_with_parent, *ISOLATE, *init, *command], env=variables, umask=0o022
    )
    seconds = time.monotonic() - started
    print(f"== {name}: {'FAILED' if code else 'passed'} in {seconds:.0f} s", flush=True)
    return code == 0


def run_inside(name: str, work: Path, python: Path) -> int:
    try:
        SCENARIOS[name](Stage(work / name, python, *versions(work)))
    except Failure as failure:
        print(f"error: {failure}", file=sys.stderr, flush=True)
        # A thread may still wait for a block of the page.
        os._exit(1)
    return 0


def main() -> int:
    arguments = parse_arguments()
    if arguments.inside:
        return run_inside(arguments.scenarios[0], arguments.inside, arguments.python)
    if lack := find_lack(arguments.python):
        print(f"cannot run here: {lack}", file=sys.stderr)
        return NOT_HERE
    work = Path(tempfile.mkdtemp(prefix="tidelog-kubernetes-"))
    try:
        prepare(work, arguments)
    except Failure as failure:
        shutil.rmtree(work)
        print(f"error: {failure}", file=sys.stderr)
        return 1
    failed = [name for name in arguments.scenarios if not run_isolated(name, work, arguments)]
    if failed or arguments.keep:
        print(f"the logs are in {work}/*/logs")
    else:
        shutil.rmtree(work)
    return 1 if failed else 0
