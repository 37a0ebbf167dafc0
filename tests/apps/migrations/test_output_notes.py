"""What 0.4 and 0.5 wrote into a stream about its file becomes a note, in sandboxes and in saved results."""

import os
import sqlite3
from contextlib import closing

import pytest

from mesos_actor.apps.migrations.output_notes import migrate_sandboxes, migrate_saved_results
from mesos_actor.features.results.shell.store import ResultStore
from mesos_actor.isolation.sandbox import read_files
from mesos_actor.protocol.messages.containers import FileData, ReadFile
from mesos_actor.protocol.messages.results import ResultPiece
from mesos_actor.protocol.messages.values import FrameworkInfo

SENTENCE = b"mesos-actor: this output is in /out/log\n"
STREAMS = ("stdout", "stderr")


def through_a_sandbox(directory, contents):
    sandbox = directory / "job/task"
    sandbox.mkdir(parents=True)
    for stream, content in zip(STREAMS, contents, strict=True):
        (sandbox / stream).write_bytes(content)
    for _ in range(2):
        migrate_sandboxes(directory)
    return [read_files(str(sandbox), ReadFile("task", "job", stream, 0, 9_999)) for stream in STREAMS]


def through_saved_results(directory, contents):
    with closing(sqlite3.connect(directory / "results.db", isolation_level=None)) as database:
        store = ResultStore(database)
        for stream, content in zip(STREAMS, contents, strict=True):
            piece = ResultPiece("job", "task", stream, 0, FileData("", 0, len(content), content), FrameworkInfo(""))
            store.save("agent", [piece], 0, 1 << 20)
        for _ in range(2):
            migrate_saved_results(directory / "results.db")
        return [store.find(ReadFile("task", "job", stream, 0, 9_999, agent_id="agent"))[0] for stream in STREAMS]


@pytest.mark.parametrize("migrate_and_read", [through_a_sandbox, through_saved_results])
@pytest.mark.parametrize(
    ("contents", "expected"),
    [
        ((SENTENCE, b"a warning\n"), ["/out/log", b"a warning\n"]),
        ((SENTENCE, SENTENCE), ["/out/log", b""]),
        ((b"the output of job 7 is in /out/7\n", SENTENCE), ["/out/7", "/out/log"]),
        ((b"mesos-actor: this output is in /dev/null\n", b""), [b"", b""]),
        ((SENTENCE + b"42\n", b"42\n" + SENTENCE), [SENTENCE + b"42\n", b"42\n" + SENTENCE]),
    ],
)
def test_a_sentence_becomes_a_note_and_other_output_stays(tmp_path, migrate_and_read, contents, expected):
    answers = migrate_and_read(tmp_path, contents)

    assert [answer.direct.path if answer.direct else answer.data for answer in answers] == expected
    assert not any(answer.direct and (answer.data or answer.direct.inode) for answer in answers)


@pytest.mark.parametrize("link", [os.symlink, os.link])
@pytest.mark.parametrize("name", ["stdout", ".stdout.direct"])
def test_a_tasks_link_changes_no_file_outside_its_sandbox(tmp_path, link, name):
    sandbox = tmp_path / "sandboxes/job/task"
    sandbox.mkdir(parents=True)
    outside = tmp_path / "outside"
    outside.write_bytes(SENTENCE)
    link(outside, sandbox / name)
    if name != "stdout":
        (sandbox / "stdout").write_bytes(SENTENCE)
    os.mkfifo(sandbox / "stderr")

    migrate_sandboxes(tmp_path / "sandboxes")

    assert outside.read_bytes() == (sandbox / "stdout").read_bytes() == SENTENCE
