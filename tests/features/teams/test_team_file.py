"""The file of teams is read and written without loss, and its errors have their lines."""

import re
from pathlib import Path

import pytest

from mesos_actor.features.job_client.shell.submitting.job_file import JobFile
from mesos_actor.features.teams.team_file import format_difference, format_teams, read_teams
from mesos_actor.protocol.access import Access
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.access import Teams
from tests.structure.sources import ROOT

(EXAMPLE,) = re.findall(r"```toml\n(.*?)\n```", (ROOT / "docs/operate/teams.md").read_text(), re.DOTALL)


def read(text: str) -> Teams:
    source = JobFile(Path("teams.toml"), text)
    with source.located():
        return read_teams(source.written)


@pytest.mark.parametrize(
    "text",
    [
        EXAMPLE,
        "[teams]",
        "enforced = true\n\n[teams]",
        'enforced = false\n\n[teams."a.b"]\nroles = []\n\n[roles."a.b"]\nlimit = "gpus:0,mem:1500MiB"\nweight = 0.001',
    ],
)
def test_a_file_is_printed_as_it_was_read(text: str) -> None:
    assert format_teams(read(text)) == text


@pytest.mark.parametrize(
    "mistake",
    [
        'member = ["ann"]',
        'members = "ann"',
        'members = ["ann, bob"]',
        'users = [":mine"]',
        'rights = ["root"]',
        'each_user = "2"',
        'limit = "gpus:many"',
        "weight = 0",
        "segment = 16",
        'max_time = "30"',
        'limit = "cpus:1"\nroles = ["other"]',
        'limit = "cpus:1"\n[roles.lab]',
        '[people."@lab"]',
        '[roles."lab/x"]\nguarantee = "cpus:2"\nlimit = "cpus:1"',
        'limit = "cpus:1"\n[roles."lab/x"]\nguarantee = "cpus:2"',
        '[partitions.main]\ndefault_time = "2h"\nmax_time = "1h"',
    ],
)
def test_an_error_names_its_line(mistake: str) -> None:
    with pytest.raises(InvalidInput, match=r"^teams\.toml:4: "):
        read(f'[teams.ads]\nmembers = ["al"]\n[teams.lab]\n{mistake}')


def test_the_difference_has_only_what_changes() -> None:
    before = read('[teams.a]\n[teams.b]\nusers = ["b"]\nweight = 2\n[teams.c]')
    after = read('[teams.b]\nusers = ["b"]\nweight = 3\n[teams.c]\n[people.d]')
    lines = ["- [teams.a]", "  [teams.b]", "- weight = 2", "+ weight = 3", "+ [people.d]"]
    assert list(format_difference(before, after)) == lines


def test_own_gives_each_member_only_the_account_of_that_name() -> None:
    names = ("ann", "bob", "root", "0", "1000")
    access = Access(read(f'[teams.lab]\nmembers = {list(names)}\nusers = [":own"]').table)
    allowed = [(name, user) for name in names for user in (*names, ":own", "ann:0") if access.may_run_as(name, user)]
    assert allowed == [("ann", "ann"), ("bob", "bob")]
    assert not access.may_run_as("root", "")
