"""The lines of an `env_file` mean what they mean to a shell, or are refused."""

import contextlib
import random
import subprocess
from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.admitting.env_files import read_env_files
from mesos_actor.protocol.errors import InvalidInput


def read(tmp_path: Path, *texts: str) -> dict[str, str]:
    paths = [tmp_path / f"{number}.env" for number in range(len(texts))]
    for path, text in zip(paths, texts, strict=True):
        path.write_text(text)
    return read_env_files(map(str, paths))


@pytest.mark.parametrize(
    "line",
    [
        *("OUT=${BASE}/out", "OUT=$BASE/out", 'OUT="$BASE and ${BASE}s"', "export OUT='${BASE} $OTHER $(x)'"),
        *("OUT=${UNSET:-a/b}", "OUT=${EMPTY:-a}", "OUT=${BASE:-a}", "OUT=a${EMPTY}b", "OUT=5$", "OUT=$KEPT"),
        "OUT=a\nOUT=$OUT:b",
    ],
)
def test_a_reference_gives_what_a_shell_gives(tmp_path: Path, line: str) -> None:
    first = "BASE=/data\nEMPTY=\nKEPT='$BASE'\n"
    shell = subprocess.run(
        ["/bin/sh", "-c", f'{first}{line}\nprintf %s "$OUT"'], env={}, capture_output=True, text=True
    )

    assert read(tmp_path, first + line)["OUT"] == read(tmp_path, first, line)["OUT"] == shell.stdout


@pytest.mark.parametrize(
    "value", ["pa$word", "${LATER}", "$MINE", "${MINE:-a}", "$(date)", "${A%.*}", "${B:-$A}", r'"\$A"', "${A"]
)
def test_a_reference_that_the_file_does_not_settle_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, value: str
) -> None:
    monkeypatch.setenv("MINE", "x")

    with pytest.raises(InvalidInput, match=r"0\.env:3: OUT: .* single quotes") as refused:
        read(tmp_path, f"A=1\n\nOUT={value}\nLATER=1\n")
    assert "word" not in str(refused.value)


def test_references_cannot_fill_the_memory(tmp_path: Path) -> None:
    with pytest.raises(InvalidInput, match="add more than 2,097,152 characters"):
        read(tmp_path, "A=1\n" + "A=$A$A\n" * 100)


@pytest.mark.parametrize(
    "line",
    [
        *("OUT=hello-$$A", 'OUT="$$"', "OUT=a$1", "OUT=a$@", "OUT=two words", "OUT= a", "OUT =a", "a.b=c", "'OUT'=a"),
        *("OUT=a&b", "OUT=a;b", "OUT=`a`", 'OUT="`a`"', "OUT=~/a", "OUT=a:~/b", "OUT=${B:-~}", r"OUT=C:\data"),
        *(r'OUT="a\nb"', r"OUT='a\\b'", r"OUT='it\'s'", 'OUT={"a":1}', 'OUT="a"#b', "OUT=a\N{NO-BREAK SPACE}"),
    ],
)
def test_a_line_on_which_readers_differ_is_refused(tmp_path: Path, line: str) -> None:
    with pytest.raises(InvalidInput, match=r"0\.env:3: "):
        read(tmp_path, f"A=1\n\n{line}\n")


@pytest.mark.parametrize(
    ("written", "value"),
    [
        ("a#b  # c", "a#b"),
        (" # c", ""),
        ("k/ü+=,%@*?[]{}!~", "k/ü+=,%@*?[]{}!~"),
        (r"""'C:\data $$ "a" & `b`' """, 'C:\\data $$ "a" & `b`'),
        (r'"\\\\host \"a\" \d it' + "'s\nb\"", '\\\\host "a" \\d it\'s\nb'),
    ],
)
def test_a_line_on_which_readers_agree_is_taken(tmp_path: Path, written: str, value: str) -> None:
    assert read(tmp_path, f"OUT={written}\n") == {"OUT": value}


@pytest.mark.slow
@pytest.mark.parametrize("shell", ["/bin/sh", "/bin/bash"])
def test_any_line_that_is_taken_means_the_same_to_a_shell(tmp_path: Path, shell: str) -> None:
    rng = random.Random(0)
    pieces = [*"$$\\\\'\" \t\n#~:-=&;|<>(){}[]*?!@%,./`nt0é", "$A", "${A}", "${B:-", "${A:-", "}"]
    taken = {}
    for _ in range(2_000):
        quote = rng.choice(["", "'", '"'])
        line = f"OUT={quote}{''.join(rng.choices(pieces, k=rng.randint(1, 6)))}{quote}\n"
        with contextlib.suppress(InvalidInput):
            taken[line] = read(tmp_path, f"A='x  $y'\n{line}")["OUT"]

    script = "A='x  $y'\n" + "".join(f"{line}printf '%s\\0' \"$OUT\"\n" for line in taken)
    ended = subprocess.run([shell], input=script, env={}, cwd=tmp_path, capture_output=True, text=True)

    assert dict(zip(taken, ended.stdout.split("\0"), strict=False)) == taken
    assert ended.stderr == ""
    assert len(taken) > 500
