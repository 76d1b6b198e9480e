"""Runs the `sh` blocks of a page of the manual word for word, in one shell."""

import os
import re
import select
import subprocess
from pathlib import Path

from kube.tasks import Failure, say

BLOCK_SECONDS = 1200


def read_blocks(page: Path) -> dict[str, list[str]]:
    """Returns the `sh` blocks below each heading."""
    sections: dict[str, list[str]] = {}
    blocks: list[str] = []
    pattern = r"^#+ ([^\n]+)$|^```(\w*)\n(.*?)^```$"
    for heading, language, text in re.findall(pattern, page.read_text(), re.MULTILINE | re.DOTALL):
        if heading:
            blocks = sections.setdefault(heading, [])
        elif language == "sh":
            blocks.append(text)
    return sections


class Shell:
    """A user's terminal. Variables and functions last from one block to the next."""

    def __init__(self, folder: Path, log: Path) -> None:
        self.folder = folder
        self._log = log
        self._done, self._writer = os.pipe()
        with log.open("ab") as output:
            self._bash = subprocess.Popen(
                ["bash", "-e", "-o", "pipefail"],
                cwd=folder,
                stdin=subprocess.PIPE,
                stdout=output,
                stderr=output,
                pass_fds=[self._writer],
                bufsize=0,
            )
        os.close(self._writer)

    def run(self, block: str) -> str:
        """Returns the output of a block, in which every command must succeed."""
        assert self._bash.stdin
        with self._log.open("a") as log:
            log.write("".join(f"$ {line}\n" for line in block.splitlines()))
        start = self._log.stat().st_size
        self._bash.stdin.write(f"{{\n{block}\n}} </dev/null\necho >&{self._writer}\n".encode())
        finished = select.select([self._done], [], [], BLOCK_SECONDS)[0]
        output = self._log.read_bytes()[start:].decode()
        if not finished or not os.read(self._done, 1):
            raise Failure(f"this block {'failed' if finished else 'timed out'}:\n{block}\n{output}")
        return output


class Page:
    def __init__(self, path: Path, shell: Shell) -> None:
        self._path = path
        self._sections = read_blocks(path)
        self._shell = shell

    def blocks(self, heading: str) -> list[str]:
        if not self._sections.get(heading):
            raise Failure(f'{self._path.name} has no commands under "{heading}"')
        return self._sections[heading]

    def follow(self, heading: str, part: slice = slice(None)) -> str:
        """Runs the blocks below a heading, or a `part` of them, and returns their output."""
        say(f"{self._path.name}: {heading}")
        blocks = self.blocks(heading)[part]
        if not blocks:
            raise Failure(f'{self._path.name} has too few blocks under "{heading}"')
        return "".join(self._shell.run(block) for block in blocks)
