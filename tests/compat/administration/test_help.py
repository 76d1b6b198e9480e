"""Runs the examples of `tidelog COMMAND --help`, as they are written."""

import re

import pytest
from harness.processes import run

from .terminal import dev, run_on_terminal

pytestmark = pytest.mark.tidelog_only

# The shell lines that create what an example assumes. `pid` prints the process id of a broker.
GIVEN = {
    "group delete-offsets": "echo paid | tidelog produce payments; "
    "tidelog consume payments -g billing --until end",
    "topic restore": "tidelog topic create clicks -c remote.storage.enable=true; "
    "echo a | tidelog produce clicks; tidelog remote flush; tidelog topic delete clicks -y",
    "cluster replace": "kill -9 $(pid 3); until grep -q 'restart broker 3' dev.err; do sleep 0.1; done; "
    'rm -r dev/node3; tidelog server -c dev/node3.toml 2> new.log & trap "kill $!; wait" EXIT; '
    "until grep -q 'cluster replace 3' <(tidelog cluster health); do sleep 0.5; done",
    "cluster export": "tidelog remote flush",
}

# In an order in which each example finds what the earlier ones have left.
ON_FIVE_BROKERS = [
    *["topic create", "produce", "consume", "topic list", "topic describe", "topic config"],
    *["topic defaults", "topic trim", "topic export", "topic import"],
    *["group list", "group describe", "group seek", "group delete-offsets", "group delete"],
    *["topic copy", "topic mode", "topic add-partitions", "topic set-replication-factor"],
    *["topic delete", "topic restore"],
    *["cluster info", "cluster health", "cluster brokers", "cluster config", "cluster rebalance"],
    *["cluster log-level", "cluster finalize-upgrade", "cluster can-stop", "cluster pre-stop"],
    "cluster stop-waiting",
    *["cluster drain", "cluster remove", "cluster resize", "cluster replace", "cluster export"],
]
ON_A_NEW_CLUSTER = ["cluster restore"]


def help_of(binary, command):
    return run([binary, *command.split(), "--help"]).stdout


def examples(binary, command):
    lines = re.findall(r"(?m)^  ([^#].*)", help_of(binary, command).partition("\nExamples:\n")[2])
    assert lines, f"{command} has no example"
    assert all(f"tidelog {command}" in line for line in lines), lines
    return lines


def script(binary, commands):
    lines = ["""pid() { awk "/broker $1/ {print \\$NF}" dev.out; }"""]
    for command in commands:
        lines += [GIVEN.get(command, ""), *examples(binary, command)]
    return "\n".join(lines)


def test_every_command_of_the_main_tasks_has_an_example_that_is_run(pytestconfig):
    binary, commands = pytestconfig.getoption("binary"), {"produce", "consume"}
    for parent in "topic", "group", "cluster":
        listed = help_of(binary, parent).partition("Commands:\n")[2].partition("\n\n")[0]
        commands |= {f"{parent} {name}" for name in re.findall(r"(?m)^  (?!help)(\S+)", listed)}
    assert commands == {*ON_FIVE_BROKERS, *ON_A_NEW_CLUSTER}
    for command in commands:
        examples(binary, command)


@pytest.mark.slow
def test_the_examples_work(pytestconfig, tmp_path):
    binary, bucket = pytestconfig.getoption("binary"), tmp_path / "bucket"
    for name, nodes, commands in ("old", 5, ON_FIVE_BROKERS), ("new", 3, ON_A_NEW_CLUSTER):
        folder = tmp_path / name
        folder.mkdir()
        (folder / "tidelog").symlink_to(binary)
        with dev(binary, folder, "--nodes", nodes, "--remote", bucket) as cli:
            run_on_terminal(script(binary, commands), folder)
            assert cli.run("consume", "clicks", "--until", "end") == "a\n"
