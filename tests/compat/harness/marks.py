"""Keeps the quick run short when a test has many parameters."""

from collections.abc import Iterable

import pytest


def slow_except(values: Iterable[str], *quick: str) -> list[object]:
    """Returns the parameters, of which `--quick` runs only those in `quick`."""
    return [pytest.param(it, marks=() if it in quick else pytest.mark.slow) for it in values]
