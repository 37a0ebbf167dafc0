"""Output that went directly to a file: from the launcher's note, through the agent's answer, to the client's read."""

import os
import time
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.launcher.output_note import WARNINGS_NAME, add_warning, write_note
from mesos_actor.isolation.sandbox import read_files
from mesos_actor.protocol.ids import ContainerId, FrameworkId
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.values import DirectOutput
from mesos_actor.runtime.clients.direct_output import OutputElsewhere, is_output_of, read_direct


def ask_agent(sandbox: Path, stream: str, length_bytes: int = 9_999) -> FileData:
    return read_files(str(sandbox), ReadFile(ContainerId("c"), FrameworkId("f"), stream, 0, length_bytes))


def run_task(sandbox: Path, startup_s: int = 0) -> DirectOutput:
    (sandbox / "stdout").touch()
    with (sandbox / "log").open("w") as file:
        write_note({"MESOS_SANDBOX": str(sandbox)}, "stdout", file.name, file.fileno(), startup_s)
        file.write("42")
    direct = ask_agent(sandbox, "stdout").direct
    assert direct is not None
    return direct


def read(direct: DirectOutput, cluster_clock_s: int = 0) -> bytes:
    now_us = int((time.time() + cluster_clock_s) * 1e6)
    task: Any = {
        "task_id": "t",
        "hostname": "h",
        "state": "FINISHED",
        "launched_us": now_us - 60 * 10**6,
        "updated_us": now_us,
    }
    return read_direct(task, direct, 0, 99).data


@pytest.mark.parametrize("cluster_clock_s", [-3_600, 0, 3_600])
def test_the_file_is_read_whatever_its_servers_clock_says(tmp_path: Path, cluster_clock_s: int) -> None:
    assert read(run_task(tmp_path), cluster_clock_s) == b"42"


def test_an_earlier_attempt_is_found_under_its_hidden_name(tmp_path: Path) -> None:
    direct = run_task(tmp_path)
    (tmp_path / "log").rename(tmp_path / ".log.before-t.1.stdout")
    (tmp_path / "log").write_text("43")

    assert read(direct) == b"42"


@pytest.mark.parametrize(
    "fate", ["removed", "replaced", "a pipe", "written again", "private to another user", "in a closed folder"]
)
def test_no_other_file_passes_for_the_output(tmp_path: Path, fate: str) -> None:
    direct = run_task(tmp_path)
    log = tmp_path / "log"
    if fate == "written again":
        os.utime(log, (0, time.time() + 600))
    elif fate == "private to another user":
        log.chmod(0o600)
        direct = replace(direct, user_id=direct.user_id + 1)
    elif fate == "in a closed folder":
        log.chmod(0o644)
        tmp_path.chmod(0o700)
        direct = replace(direct, user_id=direct.user_id + 1)
    else:
        log.rename(tmp_path / "away")
    if fate == "replaced":
        log.write_text("43")
    elif fate == "a pipe":
        os.mkfifo(log)

    with pytest.raises(OutputElsewhere, match=f"directly to {log}"):
        read(direct)


@pytest.mark.parametrize("note", [b"", b"1 2 3 4 relative", b"1 2 3 4 /a\0b", b"1 2 3 " + b"9" * 30 + b" /a"])
def test_a_malformed_note_is_none(tmp_path: Path, note: bytes) -> None:
    (tmp_path / "stdout").write_text("42")
    (tmp_path / ".stdout.direct").write_bytes(note)

    assert ask_agent(tmp_path, "stdout").direct is None


@pytest.mark.parametrize(("after_us", "is_own"), [(0, True), (100_000, False)])
@pytest.mark.parametrize("startup_s", [0, 3])
@pytest.mark.parametrize("lead_us", [0, 60_000_000])
def test_a_write_just_after_the_end_is_noticed(
    tmp_path: Path, after_us: int, is_own: bool, startup_s: int, lead_us: int
) -> None:
    direct = replace(run_task(tmp_path, startup_s), opened_us=1_010_000 + startup_s * 10**6 + lead_us)
    task: Any = {"state": "FINISHED", "launched_us": 1_000_000, "updated_us": 5_000_000}
    os.utime(tmp_path / "log", ns=(0, (5_000_000 + after_us + lead_us) * 1_000))

    assert is_output_of(task, direct, (tmp_path / "log").stat()) == is_own


@pytest.mark.parametrize(("after_s", "is_own"), [(0, True), (60, False)])
def test_a_later_write_is_noticed_if_only_the_end_is_known(tmp_path: Path, after_s: int, is_own: bool) -> None:
    direct = run_task(tmp_path)
    task: Any = {"state": "FINISHED", "updated_us": direct.opened_us}
    os.utime(tmp_path / "log", (0, direct.opened_us / 1e6 + after_s))

    assert is_output_of(task, direct, (tmp_path / "log").stat()) == is_own


@pytest.mark.parametrize("link", [os.link, os.symlink])
def test_a_warning_is_written_through_no_link(tmp_path: Path, link: Any) -> None:
    (tmp_path / "other").touch()
    link(tmp_path / "other", tmp_path / WARNINGS_NAME)

    with pytest.raises(OSError, match=WARNINGS_NAME):
        add_warning(str(tmp_path), "no home")
    assert (tmp_path / "other").read_text() == ""
