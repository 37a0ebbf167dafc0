"""Several services in one file."""

from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.job_client.shell.submitting.service_file import read_services
from mesos_actor.protocol.errors import InvalidInput

SHOP = Path(__file__).parents[4] / "examples" / "shop"


def table(name: str, *lines: str) -> str:
    return "\n".join(["[[service]]", f'name = "{name}"', 'command = ["true"]', *lines, ""])


def names(text: str) -> list[str]:
    return [one.spec.name for one in read_services(JobFile(Path("app.toml"), text))]


def test_services_come_behind_those_that_they_wait_for() -> None:
    assert names(table("c", 'after = ["b"]') + table("b", 'after = ["a"]') + table("a")) == ["a", "b", "c"]


def test_the_example_is_valid(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(SHOP)

    assert names((SHOP / "shop.toml").read_text()) == ["web", "proxy", "worker"]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        (table("a") + table("b", "cpus = -1"), "app.toml:7: service 'b': cpus"),
        (table("a") + table("b", "cpu = 1"), "app.toml:7: service 'b': cpu: unknown key"),
        (table("a") + table("a"), "app.toml:5: service 'a': name: used twice"),
        (table("base") + table("b", 'after = ["bse"]'), "app.toml:7: service 'b': after: there is no service 'bse'"),
        (table("a", 'after = ["b"]') + table("b", 'after = ["a"]'), "app.toml:4: service 'a': after: these services"),
        (table("a", "every_host = true", "instances = 2"), "app.toml:5: service 'a': instances: with every_host"),
        ('role = "x"\n' + table("a"), "app.toml:1: role: stands outside"),
        ('[service]\nname = "a"', "app.toml:1: write each 'service' under a header [[service]]"),
        ('name = "a"\ncommand = ["true"]\nafter = ["b"]', "app.toml:3: after: there is no service 'b' in this file"),
    ],
)
def test_a_mistake_anywhere_refuses_the_whole_file_with_its_line(text: str, expected: str) -> None:
    with pytest.raises(InvalidInput) as raised:
        names(text)

    assert str(raised.value).startswith(expected)
