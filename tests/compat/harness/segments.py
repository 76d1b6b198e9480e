"""The files of a topic's partition 0 on a running broker."""

import json
from contextlib import suppress
from pathlib import Path

from .clusters import Cluster, Tidelog
from .processes import run, wait_until


def partition_folder(cluster: Cluster, topic: str, broker: int = 1) -> Path:
    if isinstance(cluster, Tidelog):
        topic = cluster.cli.query("topic", "describe", topic)[0]["id"]
    return cluster.folder / f"data{broker}" / f"{topic}-0"


def file_sizes(folder: Path) -> dict[Path, int]:
    """The size of each file below `folder`, without the holes of Kafka's sparse indexes."""
    sizes = {}
    for file in filter(Path.is_file, folder.rglob("*")):
        with suppress(FileNotFoundError):
            status = file.stat()
            sizes[file] = min(status.st_size, status.st_blocks * 512)
    return sizes


def merged_end(binary: Path, folder: Path) -> int:
    """The offset below which `tidelog dump segment` reports all segments as merged."""
    end = 0
    for file in sorted(folder.glob("*.log")):
        # A merge may delete the file first.
        dump = run([binary, "dump", "segment", file, "--verify", "-o", "json"], check=False)
        segment = json.loads(dump.stdout)["item"] if dump.returncode == 0 else {}
        if "merged_end_index" not in segment:
            break
        end = segment["next_offset"]
    return end


def wait_until_merged(cluster: Tidelog, topic: str, end: int, *brokers: int) -> None:
    """Waits until the given or all brokers have merged the offsets below `end`."""
    for broker in brokers or cluster.ids:
        folder = partition_folder(cluster, topic, broker)

        def is_merged(folder: Path = folder) -> bool:
            return merged_end(cluster.binary, folder) >= end

        wait_until(is_merged, f"a merge of {folder} up to offset {end}")
