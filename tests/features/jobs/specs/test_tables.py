"""A sweep over the rows of a table: its file, its columns in a task, and what is refused."""

import subprocess

import pytest
from msgspec.structs import replace

from mesos_actor.features.job_client.shell.sending.local_files import checked_batch, with_local_files
from mesos_actor.features.job_client.shell.sending.sweep_tables import looks_like_table, read_table
from mesos_actor.features.jobs.batch.identity import NewBatch
from mesos_actor.features.jobs.batch.state import BatchState
from mesos_actor.features.jobs.specs.definition import definition_text
from mesos_actor.features.jobs.specs.jobs import batch_spec
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.releases import THIS
from mesos_actor.protocol.variables import expand
from mesos_actor.runtime.toml_text import parse_toml
from tests.features.jobs.batch.batch_states import offer

ODD = "a  'b\" $(echo c) `echo d` * \\ {rate} {} %a {{ copy }}\n;e"
ROWS = [{"rate": "0.10", "data set": "Zürich, old"}, {"rate": "007", "data set": ""}]
PLAIN = 'rate,data set\n0.10,"Zürich, old"\n007,\n'


@pytest.fixture(autouse=True)
def in_a_folder(tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)


def batch(**fields):
    group = {"name": "t", **({} if "shell" in fields else {"command": ["x", "{rate}"]}), "table": ROWS, **fields}
    written = {"name": "b", "output_marker": "m", "task": [group]}
    return checked_batch(with_local_files(written), written)


def commands(**fields):
    return [task.command for task in BatchState(batch(**fields)).place(replace(offer(), release=str(THIS)))]


@pytest.mark.parametrize(
    "saved",
    [
        PLAIN.encode(),
        PLAIN.replace("\n", "\r\n").encode("utf-8-sig"),
        PLAIN.replace("\n", "\r").encode(),
        "rate\tdata set\r\n0.10\tZürich, old\r\n007\t\r\n".encode("utf-16"),
        ";;\nrate;data set;\n0.10;Zürich, old;\n;;\n007;;\n\n".encode(),
        '"rate","data set"\n"0.10","Zürich, old"\n"007",""'.encode(),
        'rate , data set\n0.10 , "Zürich, old"\n007  ,\n'.encode(),
        ',rate,data set\n0,0.10,"Zürich, old"\n1,007,\n'.encode(),
        'rate,data set\n0.10,"Zürich, old"\nrate,data set\n007,\n'.encode(),
    ],
)
def test_a_table_is_the_same_however_it_was_saved(tmp_path, saved) -> None:
    (tmp_path / "runs.csv").write_bytes(saved)

    assert batch(table="runs.csv").task[0].table == tuple(ROWS)


def test_quotes_keep_blanks_and_lines_and_one_column_may_repeat_its_name(tmp_path) -> None:
    (tmp_path / "runs.csv").write_text('a\n" x ""y"" "\n"1\n\n2"\na\n#\n')

    assert [row["a"] for row in read_table("runs.csv")] == [' x "y" ', "1\n\n2", "a", "#"]


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("", "runs.csv: has no row"),
        ("rate,seed\n", "runs.csv: has no row"),
        ("rate,seed\n1,2\n\n3\n", "runs.csv:4: has 1 cells, and the header has 2"),
        ("rate\n0,1\n", "runs.csv:2: has 2 cells"),
        ("My runs\nrate,seed\n1,2\n", "runs.csv:2: .* begin the file with the names"),
        ("My runs,\nrate,seed\n1,2\n", "{rate} is no column of the table, whose first line has 'My runs'"),
        ("0.1,7\n0.2,8\n", "{rate} is no column"),
        ("rate,rate\n1,2\n", "runs.csv:1: the header has 'rate' twice"),
        ("rate,a;b\n1,2\n", "runs.csv:1: the header has both"),
        ('rate,seed\n"1,2\n3,4\n', "close each quote"),
        ("rate,#\n1,2\n", "the column '#' cannot be written in braces"),
        ("x" * 100_000 + "\n1" * 1_000, "runs.csv:337: a table with this header has at most 335 rows"),
    ],
    ids=lambda text: text[:20],
)
def test_a_doubtful_file_is_refused(tmp_path, text, said) -> None:
    (tmp_path / "runs.csv").write_text(text)

    with pytest.raises(InvalidInput, match=said):
        batch(table="runs.csv")


def test_a_cell_is_text_in_words_and_variables() -> None:
    (made,) = commands(table=[{"rate": ODD}], command=["x", "-r={rate}", "{#}", "{{ copy }}"], env={"R": "{rate}"})

    assert [expand(word, {"copy": 0}) for word in made.argv] == ["x", f"-r={ODD}", "1", "0"]
    assert expand(made.env["R"], {}) == ODD
    assert expand(made.env["MESOS_ACTOR_ITEM"], {}) == f"rate={ODD}"


@pytest.mark.parametrize("shell", ["sh", "bash"])
@pytest.mark.parametrize(
    ("line", "printed"),
    [
        ("""printf '<%s>' {a b} 'x{a b}' "{a b}x" {empty} {n}""", "<@><x@><@x><><3>"),
        ("""{ printf '<%s>' "$(printf %s {a b})" $(( {n} + {#} )); }""", "<@><4>"),
        ("n=own; cat <<END\n{a b} ${n}\nEND", "@ own\n"),
        ("echo {n} | awk '{ print }' | awk '{print $1}'", "3\n"),
    ],
)
def test_a_cell_is_one_word_in_any_quotes(shell, line, printed) -> None:
    (made,) = commands(table=[{"a b": ODD, "empty": "", "n": "3"}], shell=line)

    assert subprocess.check_output([shell, "-c", *made.argv], env=made.env, text=True) == printed.replace("@", ODD)


def test_a_cell_is_text_in_the_names_of_files(tmp_path) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "in/5%a=b.csv").write_text("1")
    names = {"stdout": "out/{file/.}-%%{rate}.log", "output_files": ["{file/}.gz"], "cwd": "{rate}"}

    (made,) = commands(table=[{"file": "in/5%a=b.csv", "rate": "{#}"}], uris=["{file}"], **names)

    assert [(uri.path, uri.data) for uri in made.uris] == [("5%a=b.csv", b"1")]
    assert [(file.directory, file.name) for file in made.output_files] == [(f"{tmp_path}/out", "5%a=b-%{#}.log")]
    assert made.results[0] == "{#}/5%%a=b.csv.gz"


@pytest.mark.parametrize(
    ("fields", "said"),
    [
        ({"command": ["x", "{rat}"]}, "command: {rat} is no column"),
        ({"shell": "x {rate} {Data sets}"}, "shell: {Data sets} is no column"),
        ({"shell": "x {rate} {size (mm)}"}, "is no column"),
        ({"shell": "x {rate} {}"}, "shell: {} is no column"),
        ({"env": {"A": "{seed}"}}, "env: {seed} is no column"),
        ({"stdout": "{rat}"}, "stdout: {rat} is no column"),
        ({"command": ["x", "{#}"]}, "no column is used"),
        ({"shell": "echo $(( {rate} ))"}, "needs whole numbers"),
        ({"init": [{"name": "i", "shell": "x {rate}"}]}, "init: {rate} is not replaced"),
        ({"stdout": "{rate}", "table": [{"rate": "1"}, {"rate": "1"}]}, r"also the file of instance 0 \('rate=1'\)"),
        ({"stdout": "{rate}", "table": [{"rate": "../a"}]}, "no file below"),
        ({"table": [{"rate": "1"}, {"seed": "1"}]}, r"table\[1\]: differs from the first row in 'rate'"),
        ({"table": [{"rate": 1}]}, "put it in quotes"),
        ({"table": []}, "nothing to run"),
        ({"each": ["a", "b"]}, "leave out each"),
        ({"instances": 3}, "3 is not the number of items in `table`, 2"),
        ({"array": "1-2"}, "leave out instances"),
    ],
)
def test_a_doubtful_group_is_refused(fields, said) -> None:
    with pytest.raises(InvalidInput, match=said):
        batch(**fields)


def test_no_output_replaces_the_table_or_a_file_that_it_names(tmp_path) -> None:
    (tmp_path / "runs.csv").write_text("rate\na.txt\n")
    (tmp_path / "a.txt").touch()

    for name in ("runs.csv", "{rate}"):
        with pytest.raises(InvalidInput, match="would overwrite the input"):
            batch(table="runs.csv", stdout=name)


def test_the_definition_has_the_rows() -> None:
    data = with_local_files({"name": "b", "task": [{"name": "t", "shell": "x", "table": ROWS, "stdout": "{rate}"}]})

    (again,) = batch_spec(parse_toml(definition_text("batch", data, is_whole=True))).task

    assert again.table == tuple(ROWS)
    assert again.stdout == batch_spec(data).task[0].stdout


def test_a_table_waits_for_the_end_of_an_upgrade() -> None:
    assert NewBatch(batch(stdout="{rate}")).addition == "table"
    assert not BatchState(batch()).place(replace(offer(), release=str(THIS.previous)))


def test_a_column_may_be_named_by_a_number() -> None:
    task = {"name": "t", "command": ["echo", "{2023}"], "table": [{"country": "Peru", "2023": "1.5"}]}

    assert batch_spec({"name": "b", "task": [task]}).task[0].command == ("echo", "{2023}")


@pytest.mark.parametrize(
    ("text", "is_table"),
    [
        (PLAIN, True),
        ("rate;seed\n0,1;7\n0,2;8", True),
        ("My runs\n,,\nmodel\tdata\nsmall\twiki\nlarge\twiki", True),
        ("rate\n0.1\n1e-3", True),
        ("model\nsmall", True),
        ("country,2023,2024\nPeru,1.5,2\nChile,3,4", True),
        ("--lr,--seed\n0.1,7\n0.2,8", True),
        ("[mm],name\n3,bolt\n4,nut", True),
        (",0,1\n0,0.5,0.25\n1,0.1,0.2", True),
        ("Runs,2024\nmodel,rate,seed\nsmall,0.1,7\nlarge,0.2,8", True),
        ('name,note\na,"one\ntwo\nthree"\nb,"four\nfive\nsix"', True),
        ("0.1,7\n0.2,8", False),
        ("adam,0.1\nsgd,0.2", False),
        ("a.txt\nb, c.txt\nd, e.txt\nf.txt\ng.txt", False),
        ('{"a": 1, "b": 2}\n{"a": 3, "b": 4}', False),
        ("--tags a,b\n--tags c,d", False),
        ("a,b", False),
    ],
)
def test_a_table_is_told_from_a_list_of_items(text, is_table) -> None:
    assert looks_like_table(text.split("\n"), ["train", "--model={model}"]) is is_table
