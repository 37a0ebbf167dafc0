"""Runs Spark, Flink, an S3 store and a batch for two teams on one cluster, checks them, and draws their shares."""

import argparse
import os
import secrets
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from comparison import compare
from hosts import start_hosts
from story import Story
from teams import Teams, say

from tests.cluster.separate_hosts import why_impossible

HERE = Path(__file__).resolve().parent
USERS_FILES = ("store.toml", "flink.toml", "archive.toml", "archive.py", "number_orders.py", "sum_clicks.py")
SMALL_JAVA = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"
"""Eight Java processes share this machine. Leave these options out for real work."""
CANNOT_RUN_HERE = 3


def fill_shared_directory(directory: Path) -> None:
    directory.chmod(0o755)
    for name in USERS_FILES:
        shutil.copy(HERE / name, directory)
    for name in ("orders", "numbered", "checkpoints", "spark-events"):
        (directory / name).mkdir()
        (directory / name).chmod(0o1777)

    (directory / "s3-key").touch(mode=0o600)
    (directory / "s3-key").write_text(secrets.token_hex())
    site = {
        "WEED": os.environ["WEED"],
        "FLINK_VENV": os.environ["FLINK_VENV"],
        "DATA": directory,
        "JAVA_TOOL_OPTIONS": "-XX:TieredStopAtLevel=1",
        "FLINK_ENV_JAVA_OPTS_JM": SMALL_JAVA,
        "FLINK_ENV_JAVA_OPTS_TM": SMALL_JAVA,
    }
    spark = {
        "spark.executor.cores": 2,
        "spark.executor.memory": "512m",
        "spark.executor.extraJavaOptions": SMALL_JAVA,
        "spark.driver.extraJavaOptions": SMALL_JAVA,
        "spark.eventLog.enabled": "true",
        "spark.eventLog.dir": directory / "spark-events",
        "spark.eventLog.compress": "false",
        "spark.eventLog.rolling.enabled": "false",
        "spark.eventLog.buffer.kb": "1k",
    }
    for name, values in (("site.env", site), ("spark.conf", spark)):
        (directory / name).write_text("".join(f"{key}={value}\n" for key, value in values.items()))


def describe_failure(teams: Teams) -> None:
    commands: list[tuple[str, ...]] = [("status",), ("tasks",)]
    commands += [("logs", "--tail", "15", job["framework_id"]) for job in teams.operator.rows("jobs --all")]
    for command in commands:
        ended = teams.hosts.run("mesos-actor", *command)
        print(ended.stdout, ended.stderr, file=sys.stderr)


def main() -> None:
    parser = argparse.ArgumentParser(prog="run.sh", description=__doc__)
    parser.add_argument("--picture", type=Path, default=Path("shares.png"), help="where to save the picture")
    parser.add_argument("--separate-hosts", action="store_true", help="give each host its own network; needs root")
    parser.add_argument("--compare", action="store_true", help="instead, compare sharing with two fixed halves")
    options = parser.parse_args()
    if not options.picture.parent.is_dir():
        parser.error(f"--picture: {options.picture.parent} is not a directory")
    if options.separate_hosts and (reason := why_impossible()):
        parser.exit(CANNOT_RUN_HERE, f"{reason}\n")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    os.umask(0o022)

    # Beside the installed programs, since a team's tasks do not see the host's /tmp.
    with (
        tempfile.TemporaryDirectory(prefix="shared-", dir=sys.prefix) as shared,
        start_hosts(are_separate=options.separate_hosts) as hosts,
    ):
        fill_shared_directory(Path(shared))
        teams = Teams(hosts, Path(shared))
        try:
            if options.compare:
                compare(teams, options.picture)
            else:
                Story(teams).play(options.picture)
        except SystemExit as failure:
            say(f"{failure}\nThe cluster's state and the ends of the jobs' output follow.")
            describe_failure(teams)
            raise
    say(f"picture: {options.picture}")


if __name__ == "__main__":
    main()
