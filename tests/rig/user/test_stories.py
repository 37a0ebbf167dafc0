"""The random user's values, and how stories are drawn from them."""

import pytest

from tests.rig.user.front_ends import BASE
from tests.rig.user.stories import REASONS_AGAINST, Story, draw_stories, list_pairs
from tests.rig.user.values import FACTORS, VALUES, WITHOUT_VALUE
from tests.structure.named_commands import top_command


@pytest.mark.slow
def test_every_option_of_run_and_submit_has_a_value_or_a_reason() -> None:
    parameters = [parameter for name in ("run", "submit") for parameter in top_command().commands[name].params]
    options = {word for parameter in parameters if not parameter.hidden for word in parameter.opts if "--" in word}
    used = {word for value in (BASE, *VALUES.values()) for word in value.options.split() if word.startswith("--")}

    assert options - used == set(" ".join(WITHOUT_VALUE).split()), "see tests/rig/user/values.py"


def test_each_name_means_one_value() -> None:
    assert len(VALUES) == sum(map(len, FACTORS.values()))
    assert VALUES.keys().isdisjoint(FACTORS)
    assert {name for pair in REASONS_AGAINST for name in pair} <= VALUES.keys()


@pytest.mark.slow
def test_a_hundred_stories_have_every_value_and_most_pairs() -> None:
    stories = draw_stories(seed=1, count=100)
    covered = {pair for story in stories for pair in list_pairs(story.choices.values())}
    allowed = list_pairs(VALUES).difference(REASONS_AGAINST, *map(list_pairs, FACTORS.values()))

    assert {name for pair in covered for name in pair} == VALUES.keys()
    assert covered <= allowed
    assert len(covered) > 0.85 * len(allowed)
    assert [Story.parse(str(story)) for story in stories] == stories


@pytest.mark.parametrize(("text", "error"), [("rnu", "no value"), ("run,cron", "has two"), ("run,held", "attended")])
def test_an_impossible_story_is_refused(text: str, error: str) -> None:
    with pytest.raises(ValueError, match=error):
        Story.parse(text)
