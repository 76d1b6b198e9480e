"""What the mirror commands report about state that they leave out."""

from harness.processes import run


def attempt(mirror, action, *args):
    """Runs a command that may fail, and returns its exit code and both output streams."""
    return run([*mirror.site.cli.command, "mirror", action, mirror.name, *args, "-y"], check=False)


def last_error(mirror, action, *args):
    """The last line that a command prints when it fails."""
    done = attempt(mirror, action, *args)
    assert done.returncode != 0, f"{action} succeeded: {done.stdout}{done.stderr}"
    return done.stderr.splitlines()[-1]


def pending(mirror):
    """The description of each item that still needs consent, by the item's name."""
    left_out = mirror.run("status")["left_out"]
    return {item["consent"]: item["description"] for item in left_out if item["consent"]}


def accepting(items):
    return [f"--accept={item}" for item in items]
