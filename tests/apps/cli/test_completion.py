"""Completion offers names from the cluster, and none that a shell would run."""

from collections.abc import AsyncIterator
from typing import Any

import pytest

from mesos_actor.apps.cli import app
from mesos_actor.apps.cli.options import COMPLETE_VARIABLE
from mesos_actor.protocol.errors import Unavailable
from mesos_actor.runtime import client

ROWS: dict[str, list[dict[str, Any]]] = {
    "tasks": [{"task_id": name} for name in ("web.0.1", "work.0", "w$(id)", "w x", "w*", "other")],
    "agents": [{"hostname": "h1", "state": "active"}, {"hostname": "h2", "state": "gone"}],
    "frameworks": [
        {"name": name, "state": "active", "labels": {"mesos-actor/kind": kind}}
        for name, kind in (("web", "service"), ("nightly", "cron"))
    ],
}


@pytest.mark.parametrize(
    ("words", "offered"),
    [
        ("logs|w", "web web.0.1 work.0"),
        ("files|ls|o", "other"),
        ("drain|", "h1"),
        ("tasks|--host|=", "h1"),
        ("service|scale|", "web"),
        ("cron|trigger|", "nightly"),
        ("why|--masters|127.0.0.1|:|7|we", "web web.0.1"),
        ("why|--masters|127.0.0.1|:|8|we", ""),
        ("uncor", "uncordon"),
    ],
)
def test_bash_gets_the_names(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], words: str, offered: str
) -> None:
    async def pages(self: client.Client, what: str) -> AsyncIterator[list[dict[str, Any]]]:
        if tuple(self.masters) != ("tcp://127.0.0.1:7/master",):
            raise Unavailable("no leader")
        yield ROWS[what]

    monkeypatch.setattr(client.Client, "pages", pages)
    monkeypatch.setenv("MESOS_ACTOR_MASTERS", "127.0.0.1:7")
    monkeypatch.setenv("MESOS_ACTOR_INSECURE", "1")
    monkeypatch.setenv(COMPLETE_VARIABLE, "complete_bash")
    monkeypatch.setenv("COMP_WORDS", "\n".join(["mesos-actor", *words.split("|")]))
    monkeypatch.setenv("COMP_CWORD", str(words.count("|") + 1))
    with pytest.raises(SystemExit):
        app.run([])

    out, err = capsys.readouterr()
    assert out.split() == offered.split()
    assert err == ""
