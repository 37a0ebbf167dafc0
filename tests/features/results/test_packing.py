"""What the copy of a folder holds, whether the folder is sent as a workdir or among `uris`."""

import io
import os
import socket
import stat
import subprocess
import time
from pathlib import Path
from unittest.mock import Mock

import pytest

from mesos_actor.features.results.shell import stamps
from mesos_actor.features.results.shell.listing import MAX_DEPTH
from mesos_actor.features.results.shell.packing import URI, WORKDIR, Folder, Purpose
from mesos_actor.isolation.pipeline.archive import unpack
from mesos_actor.isolation.pipeline.fetch_target import FetchTarget
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.transport.security import create_client_key

pytestmark = pytest.mark.slow  # they need git

each_purpose = pytest.mark.parametrize("purpose", [WORKDIR, URI], ids=["workdir", "uri"])


@pytest.fixture
def top(tmp_path: Path) -> Path:
    top = tmp_path / "project"
    top.mkdir(0o755)
    sh(top, "mkdir data src lib; for f in data/set src/a.py src/a.log lib/b.py deleted; do printf x >$f; done")
    (top / ".gitignore").write_text("data/\n*.log\n")
    return top


def sh(top: Path, line: str) -> None:
    subprocess.run(["sh", "-ec", line], cwd=top, check=True, umask=0o022)


def packed(folder: Folder) -> bytes:
    file = io.BytesIO()
    folder.pack(file)
    return file.getvalue()


def copy_of(top: Path, purpose: Purpose = WORKDIR) -> Path:
    """Pack the folder, and unpack it as an agent does, at a place from which no relative link finds its way back."""
    copy = top.parent / "host" / os.urandom(4).hex()
    copy.mkdir(parents=True)
    with FetchTarget(str(copy), 1 << 30, lambda: None) as target:
        unpack("a.tar.gz", io.BytesIO(packed(Folder(str(top), purpose))), target, (), 1_000)
    return copy


def names_in(top: Path) -> list[str]:
    return sorted(str(path.relative_to(top)) for path in top.rglob("*"))


@pytest.mark.parametrize("is_repository", [True, False])
def test_a_workdir_is_packed_as_git_sees_it(top: Path, is_repository: bool) -> None:
    os.truncate(top / "data/set", 1 << 30)
    if is_repository:
        sh(top, "git init -q; git add src deleted; git init -q lib")
        assert [entry.name for entry in Folder(str(top / "src")).listing.entries] == ["a.py"]
    (top / "deleted").unlink()

    line = Folder(str(top)).describe()

    assert names_in(copy_of(top)) == [".gitignore", "lib", "lib/b.py", "src", "src/a.py"]
    assert line.endswith("because git ignores them: 'data' (1.0 GiB), 'src/a.log' (1 B)")
    assert ("without '.git'" in line) == is_repository


@each_purpose
def test_the_copy_keeps_times_modes_and_hard_links(top: Path, purpose: Purpose) -> None:
    sh(top, "git init -q; git add .; chmod 700 src/a.py; chmod 444 lib/b.py; chmod 770 lib; ln lib/b.py b; ln -s b c")
    names = ["src/a.py", "lib/b.py", "c", "lib", "src"]
    for number, name in enumerate(names):  # all within one microsecond
        os.utime(top / name, ns=(0, 1_700_000_000_999_999_990 + number), follow_symlinks=False)

    copy = copy_of(top, purpose)

    for name in names:
        here, there = (top / name).lstat(), (copy / name).lstat()
        assert there.st_mtime_ns == here.st_mtime_ns
        assert stat.filemode(there.st_mode) == stat.filemode(here.st_mode)
    assert (copy / "b").samefile(copy / "lib/b.py")


@pytest.mark.parametrize("is_repository", [True, False])
def test_a_folder_that_a_program_may_write_into_arrives(top: Path, is_repository: bool) -> None:
    sh(top, "mkdir -p empty/inner out logs/old venv/bin; touch logs/old/1.log venv/bin/python")
    sh(top, "echo out/ >>.gitignore; echo '*' >venv/.gitignore" + "; git init -q" * is_repository)

    folders = [name for name in names_in(copy_of(top)) if (top / name).is_dir()]

    assert folders == ["empty", "empty/inner", "lib", "logs", "logs/old", "out", "src"]


@each_purpose
def test_private_files_stay_unless_git_tracks_them(top: Path, purpose: Purpose) -> None:
    private = [".env", ".env.local", "src/.netrc", "prod.env", ".hf_token", "id_rsa", "closed", ".aws/x", "safe/new"]
    public = [".env.example", ".python-version", "lib/.zarray", "tracked", "lib/.env", "safe/tracked"]
    sh(top, f"mkdir .aws safe; touch {' '.join(private + public)}; chmod 600 closed tracked; chmod 700 safe")
    sh(top, "git init -q; git add tracked lib/.env safe/tracked")

    names = set(names_in(copy_of(top, purpose)))

    assert names.isdisjoint(private)
    assert names.issuperset(public)
    named = "private and untracked: '.aws', '.env', '.env.local', '.hf_token', 'closed' and 4 more"
    assert named in Folder(str(top), purpose).describe()


@each_purpose
def test_visible_credentials_stay_and_similar_code_and_data_are_sent(top: Path, purpose: Purpose) -> None:
    private = ["credentials.json", "kaggle.json", "src/secrets.toml", "token.txt", "hf_token.txt", "key.pem"]
    private += ["privkey.pem", "server.key", "db_password.txt", "client_secret_12-ab.json", "ann_accessKeys.csv"]
    public = ["secrets.py", "token.py", "tokens.txt", "id_to_token.json", "tokenizer.json", "cert.pem", "monkey.pem"]
    public += ["keys.json", "history.csv", "secrets.example.toml", "secretary.txt", "lib/secrets.yaml"]
    sh(top, f"touch {' '.join(private + public)}; git init -q; git add lib/secrets.yaml")

    names = set(names_in(copy_of(top, purpose)))

    assert names.isdisjoint(private)
    assert names.issuperset(public)
    assert "private and untracked: 'ann_accessKeys.csv'" in Folder(str(top), purpose).describe()


@each_purpose
def test_a_user_who_closes_everything_sends_her_files(top: Path, purpose: Purpose) -> None:
    sh(top, "touch .env; chmod -R go= .")

    copy = copy_of(top, purpose)

    assert (copy / "src/a.py").read_text() == "x"
    assert not (copy / ".env").exists()


@each_purpose
def test_keys_stay_even_if_they_are_open_and_tracked(top: Path, purpose: Purpose) -> None:
    create_client_key(top / "keys")
    sh(top, "mkdir .ssh tls; echo secret >.ssh/work; echo PEM >tls/client.key; ln -s keys/client.key link")
    sh(top, "chmod -R a+rX .; git init -q; git add .")

    copy = copy_of(top, purpose)

    assert [name for name in names_in(copy) if name.endswith((".key", "work"))] == ["tls/client.key"]
    assert not (copy / "link").exists()
    assert "keys are never sent: '.ssh/work', 'keys/client.key'" in Folder(str(top), purpose).describe()


@each_purpose
def test_each_link_leads_where_it_does_here(top: Path, purpose: Purpose) -> None:
    sh(top.parent, "mkdir -p common/deep shared; echo c >common/c; ln -s ../c common/deep/near; echo f >file")
    sh(top.parent, "ln -s ../project/lib common/back; echo s >shared/s")
    sh(top, 'ln -s ../common common; ln -s ../../file src/file; ln -s ../project/src around; ln -s "$PWD/lib" whole')
    sh(top, 'ln -s "$(dirname "$PWD")/shared" shared; ln -s shared/s through; ln -s shared/../file beyond')
    sh(top, "ln -s nothing lost; ln -s ring ring; ln -s ../lib/b.py src/b.py")
    files = ["common/deep/near", "common/back/b.py", "src/file", "around/a.py", "whole/b.py", "through", "beyond"]

    copy = copy_of(top, purpose)

    assert [(copy / name).read_text() for name in files] == [(top / name).read_text() for name in files]
    assert {name: str((copy / name).readlink()) for name in names_in(copy) if (copy / name).is_symlink()} == {
        "around": "src",
        "whole": "lib",
        "common/back": "../lib",
        "common/deep/near": "../c",
        "shared": f"{top.parent}/shared",
        "through": "shared/s",
        "src/b.py": "../lib/b.py",
        "lost": "nothing",
        "ring": "ring",
    }
    assert f"so its copy also holds '{top.parent}/common', '{top.parent}/file'" in Folder(str(top), purpose).describe()


@each_purpose
def test_a_link_opens_nothing_that_is_private(top: Path, purpose: Purpose) -> None:
    """As in a cloned repository whose author wants the user's credentials."""
    sh(top.parent, "mkdir .aws closed open; touch .aws/config closed/notes open/.env open/readme; chmod 700 closed")
    sh(top, "ln -s ../.aws/config a; ln -s ../closed/notes b; ln -s ../open c; git init -q; git add .")

    names = set(names_in(copy_of(top, purpose)))

    assert names & {"a", "b", "c/.env", "c/readme"} == {"c/readme"}
    assert "private and untracked: 'a', 'b', 'c/.env'" in Folder(str(top), purpose).describe()


def test_a_link_to_what_is_ignored_is_named_or_stays_absolute(top: Path) -> None:
    sh(top, 'mv lib src; git init -q; git add src; mv src data; ln -s data/src src; ln -s "$PWD/data" whole')

    copy = copy_of(top)

    assert sorted(path.name for path in copy.iterdir()) == [".gitignore", "deleted", "src", "whole"]
    assert (copy / "whole").readlink() == top / "data"
    assert Folder(str(top)).describe().endswith("these links lead to what is left out: 'src'")


@each_purpose
def test_a_socket_is_left_out_and_named(top: Path, monkeypatch: pytest.MonkeyPatch, purpose: Purpose) -> None:
    monkeypatch.chdir(top)
    with socket.socket(socket.AF_UNIX) as server:
        server.bind("server")

    assert "server" not in names_in(copy_of(top, purpose))
    assert "sockets, pipes or devices: 'server'" in Folder(".", purpose).describe()


@each_purpose
def test_odd_names_and_a_damaged_inner_repository_arrive(top: Path, purpose: Purpose) -> None:
    names = ["\udce9.txt", "e\u0301/\u0301a", "\u00e9", "two\nlines", "-x", f"{'d' * 200}/{'f' * 200}", "old/a"]
    for name in names:
        (top / name).parent.mkdir(exist_ok=True)
        (top / name).write_bytes(os.fsencode(name))
    (top / "old/.git").write_text("gitdir: /gone")

    copy = copy_of(top, purpose)

    assert [os.fsdecode((copy / name).read_bytes()) for name in names] == names


def test_without_times_only_contents_and_modes_decide_the_archive(top: Path) -> None:
    before = packed(Folder(str(top), keeps_times=False))
    sh(top, "touch -d 2001-01-01 src/a.py src; touch src/b.log")
    assert packed(Folder(str(top), keeps_times=False)) == before

    (top / "src/a.py").write_text("y")
    assert packed(Folder(str(top), keeps_times=False)) != before


@pytest.mark.parametrize(
    "change",
    [
        "cp -p src/a.py ../time; printf y >src/a.py; touch -r ../time src/a.py",
        "chmod +x src/a.py",
        "mv src/a.py src/c.py",
        "rm deleted",
        "mkdir new",
        "ln -sf lib/b.py link",
        "printf y >../outside",
        "echo deleted >.git/info/exclude",
    ],
)
def test_each_change_gives_another_stamp(top: Path, monkeypatch: pytest.MonkeyPatch, change: str) -> None:
    monkeypatch.setattr(stamps, "SETTLED_NS", 0)
    sh(top, "git init -q; mkdir -p .git/info; printf x >../outside; ln -s ../outside outside; ln -s src/a.py link")
    before = Folder(str(top)).stamp()
    assert Folder(str(top)).stamp() == before != ""
    assert Folder(str(top), keeps_times=False).stamp() != before

    sh(top, change)

    assert Folder(str(top)).stamp() not in (before, "")


def test_a_file_that_could_change_within_the_clocks_tick_has_no_stamp(
    top: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(time, "time_ns", lambda: (top / "src/a.py").stat().st_ctime_ns + 1_999_000_000)

    assert Folder(str(top)).stamp() == ""


@each_purpose
@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("truncate -s 1T disk.img", r"The largest are 'disk.img' \(1.0 TiB\)"),
        ("truncate -s 1T ../big; ln -s ../big big", "so its copy also holds '.*/big'"),
        (f"mkdir -p {'d/' * (MAX_DEPTH + 1)}", "'d' has more than 100 levels"),
        ("ln -s ../.. src/up", "the link 'src/up' leads to a directory that it is in"),
        ("mkdir ../a ../b; ln -s ../b ../a/b; ln -s ../a ../b/a; ln -s ../a a", "'a' has more than 100 levels"),
        ("seq 300 | xargs touch", "has at least .* in 250 files and folders can be sent"),
    ],
)
def test_a_limit_is_checked_before_anything_is_read(top: Path, purpose: Purpose, line: str, error: str) -> None:
    sh(top, line)

    with pytest.raises(InvalidInput, match=error):
        Folder(str(top), purpose._replace(max_entries=250))


@pytest.mark.parametrize(
    ("name", "text", "error"),
    [
        (".gitignore", "*", "has no files that git does not ignore"),
        ("stdout", "", "the task's own stream"),
        (".tmp/notes", "", "'.tmp' is the task's temporary folder"),
        (".var-tmp", "", "the task's temporary folder"),
        (".git", "damaged", "git cannot list it"),
    ],
)
def test_a_folder_that_cannot_be_sent_is_refused(top: Path, name: str, text: str, error: str) -> None:
    (top / name).parent.mkdir(exist_ok=True)
    (top / name).write_text(text)

    with pytest.raises(InvalidInput, match=error):
        Folder(str(top))


def test_doubled_links_are_refused_without_asking_git_for_each(tmp_path, monkeypatch) -> None:
    for level in range(30):
        (tmp_path / str(level)).mkdir()
        (tmp_path / f"{level}/file").touch()
        for name in ("a", "b"):
            (tmp_path / f"{level}/{name}").symlink_to(f"../{level + 1}")
    run = Mock(wraps=subprocess.run)
    monkeypatch.setattr(subprocess, "run", run)

    with pytest.raises(InvalidInput, match="in 1,000 files and folders can be sent"):
        Folder(str(tmp_path / "0"), WORKDIR._replace(max_entries=1_000))
    assert run.call_count < 200
