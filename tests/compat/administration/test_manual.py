"""Runs the `sh` blocks of the README and the manual as written, each page on a new `tidelog dev`.

These comments may stand before a block:

    <!-- not followed: REASON -->   skips it, and says what it needs or which check runs it
    <!-- instead: COMMAND -->       runs this in its place
    <!-- given: COMMAND -->         first creates what the text assumes
    <!-- file: NAME -->             saves the block, which may be in any language

In the tutorial, a `text` block is the output of the commands before it. A line `...` stands for any
lines, and these comments may stand before it:

    <!-- varies: REGEX -->          ignores the text that matches
    <!-- in any order -->           ignores the order of the lines

A command with the comment `# fails` must fail. `deploy/test` follows the pages in docs/deploy.
"""

import re
import socket
from contextlib import ExitStack
from pathlib import Path

import pytest
from harness.cli import Cli
from harness.processes import Process, wait_until

from .terminal import dev, run_on_terminal

pytestmark = pytest.mark.tidelog_only

ROOT = Path(__file__).parents[3]
BLOCK = re.compile(r"((?:^ *<!-- [^\n]* -->\n)*)^ *```(\w*)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
TUTORIAL = ROOT / "docs/tutorial.md"
END_OF_OUTPUT = "-- end of output --"


def script(page):
    parts = []
    for comments, language, code in BLOCK.findall(page.read_text()):
        parts += re.findall(r"<!-- given: (.*) -->", comments)
        for name in re.findall(r"<!-- file: (.*) -->", comments):
            parts.append(f"cat >> {name} <<'END'\n{code}END")
        if replacement := re.findall(r"<!-- instead: (.*) -->", comments):
            parts += replacement
        elif language == "text" and page == TUTORIAL:
            parts.append(f"echo '{END_OF_OUTPUT}'")
        elif language == "sh" and "not followed:" not in comments:
            parts.append(re.sub(r"(?m)^(.*?) +# fails.*", r"if \1; then false; fi", code))
    # `bash -e` would ignore a failure before `&&`.
    return "\n".join(parts).replace(" && ", "\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    "page",
    list(filter(script, [ROOT / "README.md", *sorted(set(ROOT.glob("docs/*.md")) - {TUTORIAL})])),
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


def is_shown_by(expected, actual, comments=""):
    for varying in re.findall(r"<!-- varies: (.*) -->", comments):
        expected, actual = (re.sub(varying, "?", text) for text in (expected, actual))
    if "<!-- in any order -->" in comments:
        return sorted(expected.splitlines()) == sorted(actual.splitlines())
    lines = (
        r"(.*\n)*" if line == "..." else re.escape(line) + r" *\n" for line in expected.splitlines()
    )
    return bool(re.fullmatch("".join(lines), actual))


def test_the_comparison_of_output_ignores_only_what_a_page_says():
    assert is_shown_by("a\n...\nd 1\n", "a\nb\nc\nd 2\n", r"<!-- varies: \d -->")
    assert is_shown_by("a\nb\n", "b\na\n", "<!-- in any order -->")
    for actual in "b\na\n", "a\n", "a\nb\nc\n", "a\nbc\n":
        assert not is_shown_by("a\nb\n", actual)


def test_the_start_pages_show_the_real_output(pytestconfig, tmp_path):
    binary = pytestconfig.getoption("binary")
    (tmp_path / "tidelog").symlink_to(binary)
    # `cargo test --workspace` builds the examples.
    (tmp_path / "tutorial").symlink_to(binary.parent / "examples/tutorial")
    blocks = BLOCK.findall(TUTORIAL.read_text())
    (program,) = (code for _, language, code in blocks if language == "rust")
    assert (ROOT / "crates/client/examples/tutorial.rs").read_text().endswith(f"\n\n{program}")
    assert "```text" not in (ROOT / "docs/concepts.md").read_text(), "this output is not compared"

    with dev(binary, tmp_path, data="tutorial-data"):
        *outputs, _ = run_on_terminal(script(TUTORIAL), tmp_path).split(f"{END_OF_OUTPUT}\n")
    shown = [(code, comments) for comments, language, code in blocks if language == "text"]
    for (expected, comments), actual in zip(shown, outputs, strict=True):
        assert is_shown_by(expected, actual, comments), f"{expected}\nis now:\n{actual}"
    assert "run: tidelog server -c " in (tmp_path / "dev.err").read_text()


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

    tour = (ROOT / "ARCHITECTURE.md").read_text().split("\n## Tour of one record")[1]
    assert len(re.findall(r"\]\(crates/\S+\.rs\)", tour.split("\n## ")[0])) >= 10


def test_the_index_lists_every_page_and_the_guides_are_short():
    parts = re.split(r"(?m)^## ", (ROOT / "docs/README.md").read_text())[1:]
    pages = {part.split()[0]: re.findall(r"\]\(([\w/-]+\.md)\)", part) for part in parts}
    assert list(pages) == ["Start", "Guides", "Operations", "Reference", "Internals"]
    listed = {ROOT / "docs" / name for names in pages.values() for name in names}
    assert {*ROOT.glob("docs/*.md"), *ROOT.glob("docs/deploy/*.md")} - listed == {
        ROOT / "docs/README.md"
    }

    words = lambda name: len((ROOT / "docs" / name).read_text().split())
    guides = [name for name in pages["Guides"] if not name.endswith("-reference.md")]
    assert [name for name in guides if words(name) > 1_000] == []
    assert sum(map(words, pages["Start"] + guides)) < 20_000
