"""Each call behaves the same whether this Python has it or, like conda's, lacks it."""

import os
import re
import select
import signal
from pathlib import Path
from typing import NoReturn

import pytest

from mesos_actor.runtime.system import portable_calls, syscalls
from mesos_actor.runtime.system.portable_calls import memfd_create, pidfd_open, pidfd_send_signal, spawn_in_session
from tests.structure.sources import PRODUCT, ROOT, modules


@pytest.fixture(params=["as built", "lacking"])
def python(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(*_arguments: object, **_options: object) -> NoReturn:
        raise NotImplementedError("posix_spawn: setsid unavailable on this platform")

    if request.param == "lacking":
        monkeypatch.setattr(portable_calls, "_syscalls", syscalls)
        monkeypatch.setattr(os, "posix_spawn", refuse)
        for module, name in ((os, "pidfd_open"), (os, "memfd_create"), (signal, "pidfd_send_signal")):
            monkeypatch.delattr(module, name, raising=False)


@pytest.mark.usefixtures("python")
def test_a_process_is_signalled_and_awaited_by_its_descriptor() -> None:
    pid = spawn_in_session("/bin/sleep", ["sleep", "60"], {}, ())
    with os.fdopen(pidfd_open(pid)) as process:
        assert os.getsid(pid) == pid and not select.select([process], [], [], 0)[0]

        pidfd_send_signal(process.fileno(), signal.SIGKILL)

        assert select.select([process], [], [], 10)[0] and os.waitpid(pid, 0)[1] == signal.SIGKILL
        with pytest.raises(ProcessLookupError):
            pidfd_send_signal(process.fileno(), signal.SIGKILL)


@pytest.mark.usefixtures("python")
def test_a_program_gets_its_words_files_and_signals(tmp_path: Path) -> None:
    argv = ["grep", "-haE", "^(Sig(Blk|Ign)|given|NAME)", "/proc/self/status", "-", "/proc/self/environ"]
    blocked = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    with os.fdopen(memfd_create("input"), "w+b", buffering=0) as source:
        assert not os.get_inheritable(source.fileno())
        os.pwrite(source.fileno(), b"given\n", 0)
        output = (os.POSIX_SPAWN_OPEN, 1, f"{tmp_path}/out", os.O_WRONLY | os.O_CREAT, 0o600)
        actions = [(os.POSIX_SPAWN_DUP2, source.fileno(), 0), output]
        pid = spawn_in_session("/bin/grep", argv, {"NAME": "a b"}, actions, [signal.SIGPIPE])
    signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    assert os.waitpid(pid, 0)[1] == 0
    mask, ignored, *rest = (tmp_path / "out").read_text().splitlines()
    assert rest == ["given", "NAME=a b\0"]
    assert int(mask.split()[1], 16) == 0
    assert [int(ignored.split()[1], 16) >> (one - 1) & 1 for one in (signal.SIGPIPE, signal.SIGXFSZ)] == [0, 1]


@pytest.mark.usefixtures("python")
def test_a_missing_program_is_an_error_of_the_caller() -> None:
    with pytest.raises(FileNotFoundError, match="/not/there"):
        spawn_in_session("/not/there", ["there"], {}, ())


def test_no_other_module_uses_what_condas_python_lacks() -> None:
    lacking = re.compile(
        r"\b(os|signal)\.(pidfd_|P_PIDFD|memfd_|MFD_|RWF_|CLONE_|closerange)|setsid=True|\.(TCP_NOTSENT_LOWAT|F_ADD_SEALS)"
    )
    users = [str(path.relative_to(ROOT)) for path in modules(*PRODUCT) if lacking.search(path.read_text())]

    assert sorted(users) == [
        "isolation/confinement/namespaces.py",
        "runtime/system/portable_calls.py",
    ]  # with fallbacks
