"""Container images: a file system from `build-image`, and the settings of its Dockerfile."""

import json
import re
import shlex
from dataclasses import dataclass
from pathlib import Path

from .tasks import run

DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True)
class Image:
    root: Path
    tag: str
    user: int
    group: int
    variables: dict[str, str]
    entrypoint: list[str]
    arguments: list[str]


def build(project: Path, binary: Path, root: Path) -> None:
    """Writes the file system of the image of `binary`, with the scripts of its own `project`."""
    run(project / "deploy/docker/build-image", "--binary", binary, "--root", root)


def index_libraries(root: Path) -> None:
    """Lets the loader find libraries that an old `build-image` put outside its default folders."""
    folders = {f"/{library.parent.relative_to(root)}" for library in root.rglob("lib*.so.*")}
    run("ldconfig", "-r", root, *sorted(folders))


def load(project: Path, root: Path) -> Image:
    text = (project / "deploy/docker/Dockerfile").read_text().replace("\\\n", " ")
    lines = dict(re.findall(r"^([A-Z]+) +(.*)$", text, re.MULTILINE))
    user, group = lines["USER"].split(":")
    variables = dict(pair.split("=", 1) for pair in shlex.split(lines["ENV"]))
    return Image(
        root=root,
        tag=run(root / "usr/bin/tidelog", "--version").split()[1],
        user=int(user),
        group=int(group),
        variables={"PATH": DEFAULT_PATH, **variables},
        entrypoint=json.loads(lines["ENTRYPOINT"]),
        arguments=json.loads(lines["CMD"]),
    )


def find(images: list[Image], reference: str) -> Image | None:
    """Finds REGISTRY/tidelog:TAG, whatever the registry."""
    name = reference.rsplit("/", 1)[-1]
    return next((image for image in images if name == f"tidelog:{image.tag}"), None)
