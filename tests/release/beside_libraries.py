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


def resolve(requirements: list[str], *options: str) -> dict[str, str]:
    """Return the version of each package. Exits with uv's explanation if there is a conflict."""
    command = [sys.executable, "-m", "uv", "pip", "compile", "-", *TARGET, *options]
    ended = subprocess.run(command, input="\n".join(requirements), text=True, capture_output=True, check=False)
    if ended.returncode:
        sys.exit(ended.stderr)
    return dict(re.findall(r"(?m)^([\w.-]+)==(\S+)", ended.stdout))


def main() -> None:
    ours = [line for line in requires("mesos-actor") or () if "extra ==" not in line]
    year_ago = f"--exclude-newer={datetime.now(UTC) - timedelta(days=365):%F}"
    resolve([line for line in ours if ">=" in line], year_ago)

    for library in LIBRARIES:
        newest = resolve([library])[library]
        beside_us = resolve([library, *ours])[library]  # a resolver decides first on what the user names
        if beside_us != newest:
            sys.exit(f"beside our requirements, {library} falls from {newest} to {beside_us}")

        older = resolve([library], year_ago)[library]
        resolve([*ours, f"{library}=={older}"])
        print(f"{library} {older} and {newest}", flush=True)

    print(f"All {2 * len(LIBRARIES)} resolutions succeed, and each of our lowest versions is a year old")


if __name__ == "__main__":
    main()
