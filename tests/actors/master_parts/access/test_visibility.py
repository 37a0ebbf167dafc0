"""What the master leaves out of its answers to a team."""

from mesos_actor.actors.master_parts.access.visibility import Viewer
from tests.actors.master_parts.watchers import among_teams, watch


def test_a_watcher_is_not_told_the_rules_or_the_teammates_of_others() -> None:
    (changes,) = watch(among_teams(), principal="eve")

    assert changes.master is not None
    assert [(rule.name, rule.members) for rule in changes.master.access.rules] == [("eve", ())]


def test_a_list_in_a_row_loses_only_what_is_hidden() -> None:
    viewer = Viewer(among_teams().master.cluster, "eve")

    assert viewer.visible({"used": [{"role": "lab"}, {"role": "ads"}, "text"]}) == {"used": [{"role": "lab"}, "text"]}
