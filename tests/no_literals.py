"""A pytest plugin that keeps Hypothesis from drawing literals out of our source. It has no setting for that.

Hypothesis takes them from whichever modules are imported by then, so examples would depend on the tests that the same
worker ran before. Parsing those modules also takes each new pytest process about 3 s.
"""

import pytest
from hypothesis.internal.conjecture import providers


def pytest_configure() -> None:
    pytest.MonkeyPatch().setattr(providers, "is_local_module_file", lambda _path: False, raising=False)
