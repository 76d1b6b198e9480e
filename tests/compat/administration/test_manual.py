"""Runs the `sh` blocks of the README and the manual as written, each page on a new `tidelog dev`.

These comments may stand before a block:

    <!-- not followed: REASON -->   skips it, and says what it needs or which check runs it
    <!-- given: COMMAND -->         first creates what the text assumes
    <!-- file: NAME -->             saves the block, which may be in any language

A command with the comment `# fails` must fail. `deploy/test` follows the pages in docs/deploy.
"""

import os
import pty
import re
import select
import socket
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.processes import TIMEOUT_S, Process, assert_no_panic, wait_until

pytestmark = pytest.mark.tidelog_only

ROOT = Path(__file__).parents[3]
BLOCK = re.compile(r"((?:^ *<!-- [^\n]* -->\n)*)^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
ANSWERS = {b"[y/N] ": b"y\n", b"password: ": b"correct horse\n"}


def script(page):
    parts = []
    for comments, language, code in BLOCK.findall(page.read_text()):
        parts += re.findall(r"<!-- given: (.*) -->", comments)
        for name in re.findall(r"<!-- file: (.*) -->", comments):
            parts.append(f"cat >> {name} <<'END'\n{code}END")
        if language == "sh" and "not followed:" not in comments:
            parts.append(re.sub(r"(?m)^(.*?) +# fails.*", r"if \1; then false; fi", code))
    # `bash -e` would ignore a failure before `&&`.
    return "\n".join(parts).replace(" && ", "\n")


@contextmanager
def dev(binary, folder, *flags):
    with Process([binary, "dev", "--dir", folder / "dev", *flags], folder / "dev") as cluster:
        cluster.wait_for_line("Ctrl-C stops the cluster")
        yield Cli(binary, re.search(r"clients (\S+)", "".join(cluster.lines()))[1])
        cluster.stop()
    assert_no_panic(folder.glob("dev/*.log"))


def run_on_terminal(text, folder):
    """Answers the prompts, as a reader would."""
    ours, theirs = pty.openpty()
    env = os.environ | {
        "PATH": f"{folder}:{os.environ['PATH']}",
        "XDG_CONFIG_HOME": f"{folder}/config",
    }
    shell = subprocess.Popen(
        ["setsid", "--ctty", "bash", "-exo", "pipefail", "-c", text],
        stdin=theirs,
        stdout=theirs,
        stderr=theirs,
        cwd=folder,
        env=env,
    )
    os.close(theirs)
    output = b""
    # The read fails once the shell has exited.
    with suppress(OSError), open(ours, "r+b", buffering=0) as terminal:
        while select.select([terminal], [], [], TIMEOUT_S)[0]:
            output += terminal.read(1 << 16)
            terminal.writelines(
                answer for prompt, answer in ANSWERS.items() if output.endswith(prompt)
            )
    assert shell.wait(TIMEOUT_S) == 0, output[-1500:].decode(errors="replace")


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    list(filter(script, [ROOT / "README.md", *sorted(ROOT.glob("docs/*.md"))])),
    ids=lambda page: page.stem,
)
def test_the_commands_of_a_page_work(page, pytestconfig, tmp_path):
    binary = pytestconfig.getoption("binary")
    (tmp_path / "tidelog").symlink_to(binary)
    flags, text = ["--remote", tmp_path / "bucket"], script(page)
    if re.search("tidelog (acl|user|apply) ", text):
        flags.append("--secure")
        admin = "dev/security/clients/admin"
        text = f"export TIDELOG_TLS_CA={admin}/ca.pem TIDELOG_TOKEN_FILE={admin}/token\n{text}"
    with dev(binary, tmp_path, *flags):
        run_on_terminal(text, tmp_path)


@pytest.mark.slow
def test_the_local_configuration_files_form_a_cluster(pytestconfig, tmp_path):
    binary = pytestconfig.getoption("binary")
    cli = Cli(binary, "127.0.0.1:7071")
    # The files have fixed ports. This fails if the test would write to another cluster there.
    socket.create_server(("127.0.0.1", 7071)).close()
    with ExitStack() as brokers:
        for file in ROOT.glob("deploy/local/*.toml"):
            brokers.enter_context(Process([binary, "server", "-c", file], tmp_path / file.stem))
        create = ["topic", "create", "orders", "--replication-factor", 3, "--if-not-exists"]
        wait_until(lambda: cli.succeeds(*create), "three brokers")
        cli.run("produce", "orders", stdin="created")
        assert [record.value for record in cli.consume("orders")] == [b"created"]


def test_the_sample_data_is_produced_and_consumed_also_after_a_restart(pytestconfig, tmp_path):
    for _ in range(2):
        (tmp_path / "dev.out").unlink(missing_ok=True)
        with dev(
            pytestconfig.getoption("binary"),
            tmp_path,
            "--sample-data",
            "--free-ports",
            "--nodes",
            1,
        ) as cli:
            consumed = lambda cli=cli: {
                consumer["name"] for consumer in cli.query("connection", "consumers")
            }
            wait_until(
                lambda consumed=consumed: (
                    consumed() == {"shop.analytics", "shop.billing", "shop.emails"}
                ),
                "the consumers",
            )
            assert "quantity" in cli.run("consume", "shop.orders", "--from", "end", "-n", 1)
            wait_until(lambda cli=cli: cli.succeeds("why", "shop.invoices/0@0"), "an invoice")
            assert "InvoiceIssued" in cli.run("why", "shop.invoices/0@0")


def anchors(page):
    seen = []
    for title in re.findall(r"(?m)^#+ (.*)", BLOCK.sub("", page.read_text())):
        slug = re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-")
        yield f"{slug}-{seen.count(slug)}" if slug in seen else slug
        seen.append(slug)


def test_every_link_has_a_target():
    broken = []
    for page in [*ROOT.glob("*.md"), *ROOT.glob("docs/**/*.md")]:
        for path, anchor in re.findall(
            r"\]\(([^:#) ]*)#?([^:) ]*)\)", BLOCK.sub("", page.read_text())
        ):
            target = page.parent / path if path else page
            if not target.exists() or (anchor and anchor not in anchors(target)):
                broken.append(f"{page.name}: {path}#{anchor}")
    assert broken == []
