"""The release check runs rarely, so this test notices when the sources have moved away under its edits."""

from tests.release.building import ROOT
from tests.release.rolling.next_release import edit_sources


def test_the_edits_of_the_next_release_still_apply() -> None:
    for path, text in edit_sources(ROOT / "mesos_actor").items():
        compile(text, path, "exec")
