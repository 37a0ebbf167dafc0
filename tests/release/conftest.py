import pytest

from tests.release.samples.machine import obstacle


@pytest.fixture
def possible_machine():
    if why := obstacle():
        pytest.skip(why)
