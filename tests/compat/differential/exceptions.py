"""The differences that docs/kafka.md admits."""

import re
from fnmatch import fnmatchcase
from pathlib import Path

PAGE = Path(__file__).parents[3] / "docs/kafka.md"


def assert_documented(heading, differences):
    """Compares the keys of `differences` with the patterns in the table below `heading`.

    Each difference needs a pattern, and each pattern a difference.
    """
    section = PAGE.read_text().split(f"\n### {heading}\n")[1].split("\n#")[0]
    cells = re.findall(r"(?m)^\| (`.*?`) \|", section)
    patterns = [pattern for cell in cells for pattern in re.findall("`(.*?)`", cell)]
    problems = [
        f"{key}: {detail}"
        for key, detail in differences.items()
        if not any(fnmatchcase(key, pattern) for pattern in patterns)
    ] + [
        f"{pattern} no longer differs"
        for pattern in patterns
        if not any(fnmatchcase(key, pattern) for key in differences)
    ]
    assert not problems, "\n".join(problems)
