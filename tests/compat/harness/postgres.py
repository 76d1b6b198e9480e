"""A PostgreSQL server on loopback, with logical replication."""

import os
import shutil
import tempfile
from pathlib import Path
from typing import Self

import pytest

from .processes import Command, free_port, run

USER = "postgres"


def _find_programs() -> Path:
    """Debian keeps the server's programs off `PATH`."""
    if initdb := shutil.which("initdb"):
        return Path(initdb).resolve().parent
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb"))
    if not found:
        pytest.skip("needs PostgreSQL")
    return found[-1].parent


class Postgres:
    """Leaving the `with` block stops the server and deletes its data."""

    def __init__(self) -> None:
        self.port = free_port()
        self._programs = _find_programs()
        # The server refuses to run as root, and another user cannot enter pytest's folders.
        self._data = Path(tempfile.mkdtemp(prefix="postgres-"))
        self._as_owner: Command = ["env", f"--chdir={self._data}"]
        if os.geteuid() == 0:
            shutil.chown(self._data, "nobody")
            self._as_owner = [*self._as_owner, "setpriv", "--reuid=nobody"]

    def __enter__(self) -> Self:
        settings = f"-p {self.port} -h 127.0.0.1 -k '' -c wal_level=logical"
        self._administer("initdb", "--auth=trust", f"--username={USER}", "--no-sync")
        self._administer("pg_ctl", "start", "--log=server.log", f"--options={settings}")
        return self

    def __exit__(self, *_: object) -> None:
        self._administer("pg_ctl", "stop", "--mode=immediate")
        shutil.rmtree(self._data)

    def execute(self, statements: str) -> None:
        """Runs each statement in a transaction of its own, unless `begin` groups them."""
        address = f"postgresql://{USER}@127.0.0.1:{self.port}/postgres"
        run([self._programs / "psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", address], statements)

    def _administer(self, program: str, *arguments: str) -> None:
        run([*self._as_owner, self._programs / program, f"--pgdata={self._data}", *arguments])
