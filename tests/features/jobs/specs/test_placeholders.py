"""What tells instances apart: GNU parallel's placeholders, and the numbers of an array."""

import subprocess
from typing import Any

import pytest

from mesos_actor.features.job_client.shell.sending.local_files import with_local_files
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.jobs import BatchSpec, batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command
from tests.features.jobs.batch.batch_states import offer

ODD = "a  'b\" $(echo c) `echo d` * \\ {.}\n;e"


def batch(**fields: Any) -> BatchSpec:
    group = {"name": "t", **({} if "shell" in fields else {"command": ["x"]}), **fields}
    spec = batch_spec(with_local_files({"name": "b", "output_marker": "m", "task": [group]}))
    spec.check_names()
    return spec


def command(item: str, **fields: Any) -> Command:
    (task,) = BatchState(batch(each=[item], **fields)).place(offer())
    assert task.command is not None
    return task.command


@pytest.mark.parametrize(
    "printed",
    ["a.b.c|a.b|a.b.c|.|a.b", ".rc||.rc|.|", "d.x/f|d.x/f|f|d.x|f", "/|/||/|", "a/b/|a/b/||a|", "//a|//a|a|/|a"],
)
def test_the_values_are_those_that_gnu_parallel_prints(printed: str) -> None:
    assert command(printed.partition("|")[0], command=["{}|{.}|{/}|{//}|{/.}", "{#}"]).argv == (printed, "1")


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("line", "printed"),
    [
        ("""printf '<%s>' {} 'x{}' "{}x" "'{}'" '"{}' \\'{}""", "<@><x@><@x><'@'><\"@><'@>"),
        ("""printf '<%s>' "$( (printf %s {}); printf %s '{}') {}" "`printf %s {}`" """, "<@@ @><@>"),
        ("# it's\nprintf '<%s>' a#{} {#} $(( ({#} + 1) << 2 )) {}", "<a#@><1><8><@>"),
        ("cat <<END; cat <<'X'\nit's {}\nEND\n\"\nX\nprintf %s {}", "it's @\n\"\n@"),
        ("echo ${#} ${1} ${x:-y} \\{\\} | awk '{print}'", "0 y {}\n"),
    ],
)
def test_an_item_stays_one_word_in_any_quotes(shell: str, line: str, printed: str) -> None:
    made = command(ODD, shell=line)
    assert subprocess.check_output([shell, "-c", *made.argv], env=made.env, text=True) == printed.replace("@", ODD)


def test_files_and_variables_have_placeholders_too() -> None:
    uris = ["{}", "http://h/{#}/{/}#output={/.}"]
    made = command("/d/a %a.x#extract", uris=uris, env={"N": "{#}"}, cwd="{//}", stdout="{.}.log")

    assert [(uri.path, uri.output_file) for uri in made.uris] == [
        ("/d/a %a.x#extract", ""),
        ("http://h/1/a%20%25a.x%23extract", "a %a"),
    ]
    assert [(file.directory, file.name) for file in made.output_files] == [("/d", "a %a.log")]
    assert made.env["N"] == "1"
    assert made.cwd == "/d"


def test_an_arrays_numbers_are_in_ids_variables_and_file_names() -> None:
    tasks = BatchState(batch(array="1000000-1000011:5,7", indexes=[7, "1000005-1000010:5"], stdout="%a")).place(offer())
    found = [
        (one.task_id, one.command.env["MESOS_ACTOR_INDEX"], one.command.output_files[0].name)
        for one in tasks
        if one.command
    ]

    assert found == [(f"t.{number}", number, number) for number in ("7", "1000005", "1000010")]


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        *(({"shell": f"x {one}"}, "shell: GNU parallel's") for one in ("{%}", "{2/.}", "{= s/a/b/ =}", "{..}", "{##}")),
        ({"uris": ["{1}"]}, "uris: GNU parallel's"),
        ({"stdout": "{%}"}, "stdout: GNU parallel's"),
        ({"shell": "echo $(( {} ))"}, "needs whole numbers"),
        ({"shell": "cat <<'E'\n{}\nE"}, "shell: {} cannot be replaced"),
        ({"init": [{"name": "i", "shell": "x {}"}]}, "init: {} is not replaced"),
        ({"stdout": "{/}"}, "also the file of instance 0"),
        ({"stdout": "{#}", "stderr": "%a"}, "also the file of stdout of instance 0"),
        ({"output_files": ["model"]}, "2 instances would write to one file"),
        ({"output_files": ["{#}"], "cwd": "/d"}, "outside the sandbox"),
        ({"each": ["../a"], "stdout": "{}"}, "no file below"),
        ({"each": ["/a", "b"], "stdout": "{}"}, "only some of the items"),
        ({"each": [], "stdout": "{}"}, "needs the items"),
        ({"array": "1-2"}, "leave out instances, each"),
        ({"each": [], "array": "5-1"}, "array: 5-1 is an empty range"),
        ({"each": [], "array": "1-5:0"}, "empty range"),
        ({"each": [], "array": "0-99999999999999"}, "more than 100000"),
        ({"each": [], "array": "1-5:2", "indexes": [2]}, "2 is not within 1-5:2"),
    ],
)
def test_ambiguous_placeholders_are_refused(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        batch(**{"each": ["a/x", "b/x"], **fields})
