"""Which masters and keys a client uses: those it is given, those of its environment, or this user's own."""

from pathlib import Path

import pytest

from mesos_actor.protocol.errors import ConfigError, SecurityError
from mesos_actor.runtime.config_values import name_of
from mesos_actor.runtime.credentials import context_dir, credentials, store_masters, use_context
from mesos_actor.runtime.logs import MemoryLog
from mesos_actor.transport.key_ring import KeyRing
from mesos_actor.transport.security import create_client_key, create_cluster_key, load_keys, user_key


@pytest.fixture(autouse=True)
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Path:
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    monkeypatch.delenv("MESOS_ACTOR_MASTERS", raising=False)
    monkeypatch.delenv("MESOS_ACTOR_KEY_DIR", raising=False)
    monkeypatch.delenv("MESOS_ACTOR_CONTEXT", raising=False)
    return tmp_path


def test_masters_are_read_from_every_form(monkeypatch: pytest.MonkeyPatch) -> None:
    def found(masters: str | list[str] | None) -> tuple[str, ...]:
        return tuple(credentials(masters, insecure=True)[0])

    assert found(None) == found("") == found([]) == ("tcp://127.0.0.1:5050/master",)
    both = ("tcp://10.0.0.1:5050/master", "tcp://h2:1/master")
    assert found("10.0.0.1:5050, h2:1") == both
    assert found(["tcp://10.0.0.1:5050", "tcp://h2:1/master", "h2:1"]) == both
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", "h2:1")
    assert found(None) == both[1:]
    assert found("h2") == ("tcp://h2:5050/master",)
    for bad in ("h2:", ":5050", "h2:70000", "h2:x", "h2:1,,h3:1", "http://h2:1"):
        with pytest.raises(ConfigError, match="masters"):
            found(bad)


def test_insecure_says_so() -> None:
    log = MemoryLog()

    assert credentials("h1", None, True, log)[1] is None
    assert len(log.events("insecure")) == 1


def test_a_client_makes_no_key_but_takes_that_of_a_start_on_this_host(home: Path) -> None:
    with pytest.raises(SecurityError, match="ask an operator for an invitation"):
        credentials("127.0.0.1,h2")
    early = credentials("localhost,127.0.0.2:1,[::1]:5050")[1]
    assert early is not None and not list(home.iterdir())
    ring = KeyRing(early, lambda error: pytest.fail(str(error)))
    assert not ring.refresh()

    made = user_key()

    assert ring.refresh() and ring.keys == made == credentials("h2")[1]


def test_keys_that_are_named_come_before_the_users_own(home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("given", "environment"):
        create_cluster_key(home / name)
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", str(home / "environment"))

    assert credentials(None)[1] == load_keys(home / "environment")
    assert credentials(None, home / "given")[1] == load_keys(home / "given")


def chosen(masters: str = "") -> tuple[str, str]:
    addresses, keys = credentials(masters)
    assert keys is not None and keys.directory is not None
    return name_of(addresses[0]), keys.directory.name


def test_programs_follow_the_current_context_and_the_trial_cluster_stays_reachable(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    for name, master in (("a", "10.0.0.1"), ("b", "10.0.0.2")):
        public = create_client_key(context_dir(name))
        (context_dir(name) / "cluster.pub").write_text(public)
        store_masters(context_dir(name), [master])
    use_context("a")
    assert chosen() == ("10.0.0.1:5050", "a")
    assert chosen("127.0.0.1:7") == ("127.0.0.1:7", "a")
    user_key()
    assert chosen("10.0.0.1") == ("10.0.0.1:5050", "a")
    assert chosen("127.0.0.1:7") == ("127.0.0.1:7", "keys")

    for name, expected in (("b", ("10.0.0.2:5050", "b")), ("local", ("127.0.0.1:5050", "keys"))):
        monkeypatch.setenv("MESOS_ACTOR_CONTEXT", name)
        assert chosen() == expected
    monkeypatch.setenv("MESOS_ACTOR_CONTEXT", "../keys")
    with pytest.raises(ConfigError, match="choose from local, a, b"):
        chosen()
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", "elsewhere")
    with pytest.raises(ConfigError, match="unset one"):
        chosen()


@pytest.mark.parametrize("masters", ["127.0.0.1:5050", "10.0.0.1:5050"])
def test_a_task_without_a_key_is_told_the_option(masters: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MESOS_CONTAINER_ID", "c1")
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", masters)
    monkeypatch.setenv("MESOS_ACTOR_KEY_DIR", str(tmp_path))
    with pytest.raises(SecurityError, match="credential=True"):
        credentials(None)
