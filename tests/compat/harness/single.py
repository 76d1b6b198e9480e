"""One broker, for a test that needs its own settings but no cluster."""

import subprocess
from pathlib import Path

from .processes import Process, free_port, run


class SingleBroker:
    """Writes the broker's configuration. `settings` are further lines of TOML."""

    def __init__(self, folder: Path, binary: Path, settings: str) -> None:
        self._folder, self._binary = folder, binary
        self._config = folder / "broker.toml"
        self.address, internal, http = (f"127.0.0.1:{free_port()}" for _ in range(3))
        self._config.write_text(f"""\
broker_id = 1
data_dir = "{folder / "data"}"
initial_brokers = ["1@{internal}"]
groups.coordinators = 1
listener.client.bind = "{self.address}"
listener.internal.bind = "{internal}"
listener.http.bind = "{http}"
{settings}
""")

    def check(self) -> subprocess.CompletedProcess[str]:
        return run([self._binary, "server", "--check", "-c", self._config], check=False)

    def start(self) -> Process:
        command = [self._binary, "server", "-c", self._config, "--exit-with-parent"]
        return Process(command, self._folder / "broker")

    def whoami(self, *flags: str | Path, token: str = "") -> subprocess.CompletedProcess[str]:
        command = [self._binary, "user", "whoami", "-b", self.address, "--timeout", "2s", *flags]
        env = {"TIDELOG_TOKEN": token, "XDG_CONFIG_HOME": str(self._folder)}
        return run(command, check=False, env=env)
