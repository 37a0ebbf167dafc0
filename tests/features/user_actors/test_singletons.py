"""A `spawn` of a name that is taken returns that actor only if it has the same code and arguments."""

import linecache
import zlib
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from mesos_actor import Actor, InProcessCluster, InvalidInput
from mesos_actor.features.user_actors import cluster, fingerprints
from mesos_actor.features.user_actors.shell import code_texts, sources

SOURCE = """
def helper(): return 1
class Base(Actor):
    @property
    def two(self): return 2
class Holder(Base):
    def __init__(self, value=None): self.value = value
    def read(self): return self.value, helper() + self.two + 3
"""


def holder_class(source: str = SOURCE, **names: str) -> Any:
    scope = {"Actor": Actor, "__name__": "notebook", **names}
    exec(source, scope)  # noqa: S102 - as a notebook runs a cell
    return scope["Holder"]


@pytest.mark.parametrize(
    ("first", "same", "other"),
    [
        (1, 1, 2),
        ((1,), (1,), [1]),
        ({0, 8}, {8, 0}, {0}),
        ({"a": 1, "b": 2}, {"b": 2, "a": 1}, {"a": 2, "b": 1}),
        (np.zeros(200_000), np.zeros(200_000), np.ones(200_000)),
    ],
)
def test_other_arguments_are_refused(first: Any, same: Any, other: Any) -> None:
    with InProcessCluster() as actors:
        actors.spawn(holder_class(), first, name="one")
        actors.spawn(holder_class(), name="one", kwargs={"value": same})

        with pytest.raises(InvalidInput, match=r"'one' exists with other arguments; .*stop\('one'.*lookup\('one'\)"):
            actors.spawn(holder_class(), other, name="one")


@pytest.mark.parametrize(("old", "new"), [("return 1", "return 5"), ("return 2", "return 6"), ("+ 3", "+ 7")])
def test_other_code_is_refused_until_the_actor_is_stopped(old: str, new: str) -> None:
    changed = holder_class(SOURCE.replace(old, new))
    with InProcessCluster() as actors:
        actors.spawn(holder_class(), name="one")
        with pytest.raises(InvalidInput, match="exists with other code;"):
            actors.spawn(changed, name="one")
        assert actors.lookup("one").ask("read").result() == (None, 6)

        actors.stop("one", keep_state=True)
        assert actors.spawn(changed, name="one").ask("read").result() == (None, 10)


def test_an_actor_that_was_stored_without_a_fingerprint_is_returned(monkeypatch: pytest.MonkeyPatch) -> None:
    with InProcessCluster() as actors:
        with monkeypatch.context() as patched:
            patched.setattr("mesos_actor.features.user_actors.cluster.fingerprint_of", lambda *_: {})
            actors.spawn(holder_class(), 1, name="one")

        assert actors.spawn(holder_class(), 1, name="one").ask("read").result() == (1, 6)


@pytest.mark.parametrize("is_resolved_at_first", [False, True])
def test_the_use_of_a_lazy_import_changes_no_code(
    is_resolved_at_first: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "lazy_rates.py").write_text("def rate(): return 2")
    file = tmp_path / "shop.py"
    file.write_text("lazy from lazy_rates import rate\nclass Holder(Actor):\n    def price(self): return rate()")
    monkeypatch.syspath_prepend(tmp_path)
    monkeypatch.setattr(code_texts, "_SEEN_UNRESOLVED", set())
    first, second = (holder_class(file.read_text(), __file__=str(file)) for _ in range(2))
    (first if is_resolved_at_first else second).price(None)

    with InProcessCluster() as actors:
        actors.spawn(first, name="one")
        assert actors.spawn(second, name="one").ask("price").result() == 2


def cell_class(source: str) -> Any:
    """Return the class of a notebook that keeps its cells, as IPython does."""
    name = f"<cell-{zlib.crc32(source.encode())}>"
    linecache.cache[name] = (len(source), None, source.splitlines(keepends=True), name)
    scope = {"Actor": Actor, "__name__": "notebook"}
    exec(compile(source, name, "exec"), scope)  # noqa: S102 - as a notebook runs a cell
    return scope["Holder"]


def change_compiler(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (fingerprints, sources, cluster):
        monkeypatch.setattr(module, "CODE", "code 0a0a0a0a")


@pytest.mark.parametrize(("old", "new"), [("return 1", "return 5"), ("return 2", "return 6"), ("+ 3", "+ 7")])
def test_a_later_python_compares_the_source(
    old: str, new: str, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    with InProcessCluster() as actors:
        actors.spawn(cell_class(SOURCE), name="one")
        change_compiler(monkeypatch)

        actors.spawn(cell_class("\n" + SOURCE.replace("return 1", "return (1)  # one")), name="one")
        with pytest.raises(InvalidInput, match="exists with other code;"):
            actors.spawn(cell_class(SOURCE.replace(old, new)), name="one")
    assert "cannot be compared" not in caplog.text


class Parent(Actor):
    async def adopt(self) -> None:
        await self.spawn(holder_class(), name="one", detached=True)


def test_spawn_warns_if_it_cannot_compare_the_code(
    monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture, capsys: pytest.CaptureFixture[str]
) -> None:
    warning = "the actor 'one' exists and keeps its stored code, which cannot be compared with yours"
    with InProcessCluster() as actors:
        for _ in range(2):
            actors.spawn(holder_class(), name="one", detached=True)
        assert warning not in caplog.text
        change_compiler(monkeypatch)

        actors.spawn(holder_class(), name="one", detached=True)
        assert caplog.text.count(warning) == 1

        actors.spawn(Parent).ask(Parent.adopt).result()
        assert (caplog.text + capsys.readouterr().err).count(warning) == 2
