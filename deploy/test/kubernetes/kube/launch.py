"""Starts one process of a container, like runc. Runs as a script: launch.py SPEC FD [PID].

SPEC is the JSON that `container` builds. Without PID, the command becomes process 1 of new PID,
mount and UTS namespaces. With PID, it joins that process's namespaces. The launcher writes the
command's process id to FD, closes FD once the command runs, and exits with the command's code.
"""

import ctypes
import json
import os
import signal
import sys
from typing import Any

NEW_MOUNT, NEW_UTS, NEW_PID = 0x20000, 0x4000000, 0x20000000
READ_ONLY, REMOUNT, BIND = 1, 32, 4096
SET_PARENT_DEATH_SIGNAL, SET_NO_NEW_PRIVILEGES = 1, 38
CANNOT_START = 128
LIBC = ctypes.CDLL(None, use_errno=True)


def call(function: str, *arguments: object) -> None:
    if getattr(LIBC, function)(*arguments):
        raise OSError(ctypes.get_errno(), f"{function}{arguments} failed")


def mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    call("mount", source.encode(), target.encode(), kind.encode(), flags, options.encode())


def join(namespace: str) -> None:
    call("setns", os.open(namespace, os.O_RDONLY), 0)


def create_root(spec: dict[str, Any]) -> None:
    folder = spec["folder"]
    root = f"{folder}/root"
    for name in ("root", "upper", "work"):
        os.makedirs(f"{folder}/{name}")
    layers = f"lowerdir={spec['image']},upperdir={folder}/upper,workdir={folder}/work"
    mount("overlay", root, "overlay", options=layers)
    for kind, target in (("proc", "/proc"), ("tmpfs", "/dev")):
        os.mkdir(root + target)
        mount(kind, root + target, kind)
    for name, target in (("stdin", "0"), ("stdout", "1"), ("stderr", "2"), ("fd", "")):
        os.symlink(f"/proc/self/fd/{target}", f"{root}/dev/{name}")
    devices = [(f"/dev/{name}", f"/dev/{name}", False) for name in ("null", "zero", "urandom")]
    mounts = sorted(devices + spec["mounts"], key=lambda entry: entry[1])
    for source, target, _ in mounts:
        if os.path.isdir(source):
            os.makedirs(root + target, exist_ok=True)
        elif not os.path.exists(root + target):
            os.makedirs(os.path.dirname(root + target), exist_ok=True)
            os.mknod(root + target)
        mount(source, root + target, flags=BIND)
    os.makedirs(root + spec["directory"], exist_ok=True)
    read_only = [target for _, target, is_read_only in mounts if is_read_only]
    for target in read_only + ["/"] * spec["read_only"]:
        mount("", root + target, flags=REMOUNT | BIND | READ_ONLY)


def become_command(spec: dict[str, Any], container: str | None) -> None:
    join(spec["network"])
    if container:
        join(f"/proc/{container}/ns/uts")
        join(f"/proc/{container}/ns/mnt")
    else:
        call("unshare", NEW_MOUNT | NEW_UTS)
        call("sethostname", spec["hostname"].encode(), len(spec["hostname"]))
        create_root(spec)
    # The user must own its pipes to open them again as /dev/stdin or /dev/stdout.
    for stream in range(3):
        if os.readlink(f"/proc/self/fd/{stream}").startswith("pipe:"):
            os.fchown(stream, spec["user"], spec["group"])
    os.chroot(f"{spec['folder']}/root")
    os.chdir(spec["directory"])
    os.setgroups(spec["groups"])
    os.setgid(spec["group"])
    os.setuid(spec["user"])
    call("prctl", SET_NO_NEW_PRIVILEGES, 1, 0, 0, 0)
    call("prctl", SET_PARENT_DEATH_SIGNAL, int(signal.SIGKILL), 0, 0, 0)
    # Python ignores this signal, and the command would inherit that.
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    os.execvpe(spec["command"][0], spec["command"], spec["variables"])


def main() -> int:
    spec = json.loads(sys.argv[1])
    report = int(sys.argv[2])
    container = sys.argv[3] if len(sys.argv) > 3 else None
    os.set_inheritable(report, False)
    # os.execvpe imports this module, which it could no longer find after the chroot.
    __import__("warnings")
    if container:
        join(f"/proc/{container}/ns/pid")
    else:
        call("unshare", NEW_PID)
    child = os.fork()
    if child == 0:
        try:
            become_command(spec, container)
        except OSError as error:
            print(f"cannot start {spec['command'][0]}: {error}", file=sys.stderr, flush=True)
        os._exit(CANNOT_START)
    os.write(report, str(child).encode())
    os.close(report)
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    return code if code >= 0 else 128 - code


if __name__ == "__main__":
    sys.exit(main())
