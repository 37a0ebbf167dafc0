"""A user with a home of their own, whose resident processes end with the test."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.apps.resident.user import User


@pytest.fixture
def user(tmp_path: Path) -> Iterator[User]:
    with User(tmp_path) as made:
        yield made
