"""Scripts ask `sacctmgr` whether they may use an account."""

from types import SimpleNamespace

import pytest

from mesos_actor.features.slurm.shell import cluster, sacctmgr
from mesos_actor.protocol.errors import InvalidInput


@pytest.fixture(autouse=True)
def ann_has_two_accounts(monkeypatch: pytest.MonkeyPatch) -> None:
    identity = cluster.Identity("ann", ["ads", "web"])
    monkeypatch.setattr(cluster, "connection", lambda: SimpleNamespace(ask=lambda _: identity))


@pytest.mark.parametrize(
    ("line", "accounts"),
    [("user ann withassoc", "ads web"), ("assoc where Account=web", "web"), ("account other", "")],
)
def test_conditions_select(line: str, accounts: str, capsys: pytest.CaptureFixture[str]) -> None:
    sacctmgr.main({"noheader": ""}, f"show {line} format=account".split())

    assert capsys.readouterr().out.split() == accounts.split()


@pytest.mark.parametrize("condition", ["user=somebody-else", "parent=root"])
def test_no_condition_is_ignored(condition: str) -> None:
    with pytest.raises(InvalidInput):
        sacctmgr.main({}, ["show", "assoc", condition])
