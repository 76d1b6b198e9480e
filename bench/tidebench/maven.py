"""Downloads the jars of a peer or a load generator."""

from pathlib import Path

from .processes import run_tool

COPY = "org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies"
FETCH_WITHIN_S = 900


def fetch_jars(pom: Path, main_jar: Path) -> None:
    """Copies the dependencies of `pom` to the folder of `main_jar`, unless that jar exists."""
    if not main_jar.exists():
        output = f"-DoutputDirectory={main_jar.parent}"
        run_tool(["mvn", "-q", "-B", "-f", pom, "validate", COPY, output], FETCH_WITHIN_S)
