"""Resolves our requirements beside common libraries, as they are today and as they were a year ago. Installs nothing.

python -m tests.release.beside_libraries
"""

import re
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from importlib.metadata import requires

LIBRARIES = (
    *("apache-airflow", "dagster", "dbt-core", "docling", "gradio", "lightning", "mlflow"),
    *("prefect", "snakemake", "spacy", "tensorflow", "transformers", "vllm", "wandb"),
)
TARGET = ("--python-version=3.15", "--python-platform=x86_64-manylinux_2_39")


class Unresolvable(SystemExit):
    """Has uv's explanation, with which the check ends unless it is caught."""


def resolve(requirements: list[str], *options: str) -> dict[str, str]:
    """Return the version of each package. Raises Unresolvable."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", *TARGET, *options]
    ended = subprocess.run(command, input="\n".join(requirements), text=True, capture_output=True, check=False)
    if ended.returncode:
        raise Unresolvable(ended.stderr)
    return dict(re.findall(r"(?m)^([\w.-]+)==(\S+)", ended.stdout))


def version_alone(library: str, *options: str) -> str | None:
    """Return the library's version without our requirements. None if it or a dependency has no wheel for our Python."""
    try:
        return resolve([library], *options)[library]
    except Unresolvable as error:
        if not re.search("no wheels with a matching Python|Failed to build", str(error)):
            raise
        return None


def main() -> None:
    ours = [line for line in requires("mesos-actor") or () if "extra ==" not in line]
    year_ago = f"--exclude-newer={datetime.now(UTC) - timedelta(days=365):%F}"
    resolve([line for line in ours if ">=" in line], year_ago)

    resolutions = 0
    for library in LIBRARIES:
        if newest := version_alone(library):
            beside_us = resolve([library, *ours])[library]  # a resolver decides first on what the user names
            if beside_us != newest:
                sys.exit(f"beside our requirements, {library} falls from {newest} to {beside_us}")
        if older := version_alone(library, year_ago):
            resolve([*ours, f"{library}=={older}"])
        resolutions += bool(newest) + bool(older)
        print(f"{library} {older or 'none'} and {newest or 'none'}", flush=True)

    left_out = f"{2 * len(LIBRARIES) - resolutions} have no wheels for our Python even alone"
    print(f"All {resolutions} resolutions succeed ({left_out}), and each of our lowest versions is a year old")


if __name__ == "__main__":
    main()
