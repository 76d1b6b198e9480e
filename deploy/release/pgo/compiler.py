"""Compiles the binary twice: to record a profile of the training loads, and then with it."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

HERE = Path(__file__).resolve().parent
PROJECT = HERE.parents[2]
FOLDER = PROJECT / os.environ.get("CARGO_TARGET_DIR", "target") / "pgo"
# The instrumented binary only counts branches, so it may be slower if it compiles sooner.
QUICK_LINK = ("-Clto=thin", "-Copt-level=1")


class PgoError(Exception):
    """What went wrong, in one line."""


def compile_with_profile() -> Path:
    """Returns the path of a `dist` binary that is optimized for the training loads."""
    compiler = _output("rustc", "--version", "--verbose")
    host = re.findall(r"^host: (\S+)", compiler, re.MULTILINE)[0]
    # Find out first what is missing, because the compilation takes long.
    profdata = _find_profdata(re.findall(r"^LLVM version: (\d+)", compiler, re.MULTILINE)[0])
    python = _install_clients()
    raw, profile = FOLDER / "raw", FOLDER / "tidelog.profdata"
    instrumented = _compile(
        "instrumented", host, ["-Cprofile-generate", "-Cdebuginfo=0"], QUICK_LINK
    )
    shutil.rmtree(raw, ignore_errors=True)
    training = {"LLVM_PROFILE_FILE": str(raw / "%m.profraw"), "PYTHONPATH": str(HERE.parent)}
    _run(python, "-B", "-m", "pgo.training", instrumented, env=os.environ | training)
    _run(profdata, "merge", "--output", profile, raw)
    optimized = _compile("optimized", host, [f"-Cprofile-use={profile}"])
    return Path(shutil.copy(optimized, FOLDER / "tidelog"))


def _compile(name: str, host: str, flags: list[str], link_flags: Sequence[str] = ()) -> Path:
    env = dict(os.environ)
    # The variable would replace our flags instead of adding to them.
    flags = [*env.pop("RUSTFLAGS", "").split(), *flags]
    options = ["--locked", "--profile", "dist", "--package", "tidelog", "--bin", "tidelog"]
    # With an explicit target, the flags do not apply to build scripts.
    options += ["--target", host, "--target-dir", str(FOLDER / name)]
    options += ["--config", f"target.{host}.rustflags={flags!r}"]
    _run("cargo", "rustc", *options, "--", *link_flags, env=env)
    return FOLDER / name / host / "dist/tidelog"


def _find_profdata(llvm: str) -> str:
    """Finds an llvm-profdata of the compiler's LLVM. Another version may reject its profiles."""
    of_rustup = Path(_output("rustc", "--print", "target-libdir").strip()).with_name("bin")
    found = shutil.which("llvm-profdata", path=of_rustup) or shutil.which("llvm-profdata")
    # Old versions accept --version only after a subcommand.
    if not found or f"version {llvm}." not in _output(found, "merge", "--version"):
        raise PgoError(
            f"llvm-profdata {llvm} is missing: run `rustup component add llvm-tools`,"
            f" or put conda-forge's llvm-tools {llvm} on the PATH"
        )
    return found


def _install_clients() -> Path:
    """Returns the Python of a virtual environment with the clients that the training needs."""
    _run(sys.executable, "-m", "venv", FOLDER / "clients")
    python = FOLDER / "clients/bin/python"
    options = ["--quiet", "--disable-pip-version-check"]
    _run(python, "-m", "pip", "install", *options, "-r", HERE / "requirements.txt")
    return python


def _run(*command: str | Path, env: dict[str, str] | None = None) -> None:
    """Runs a step whose progress the user sees. Only the list of files goes to stdout."""
    if subprocess.run(command, cwd=PROJECT, env=env, stdout=sys.stderr, check=False).returncode:
        raise PgoError(f"this step failed: {shlex.join(map(str, command))}")


def _output(*command: str) -> str:
    done = subprocess.run(command, cwd=PROJECT, capture_output=True, text=True, check=False)
    if done.returncode:
        raise PgoError(f"{shlex.join(command)} failed: {done.stderr.strip()}")
    return done.stdout
