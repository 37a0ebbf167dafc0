"""A server may offer several logins in one header, in any order."""

import pytest

from mesos_actor.isolation.images.challenges import parse_challenges

TOKEN = 'Bearer realm="https://auth.example/token",service="hub",scope="repository:app:pull,push"'
OF_TOKEN = {"realm": "https://auth.example/token", "service": "hub", "scope": "repository:app:pull,push"}


@pytest.mark.parametrize(
    ("header", "offered"),
    [
        (TOKEN, {"bearer": OF_TOKEN}),
        (
            f'Negotiate, BASIC realm="other", {TOKEN}',
            {"negotiate": {}, "basic": {"realm": "other"}, "bearer": OF_TOKEN},
        ),
        (f'{TOKEN}, Basic realm="other"', {"bearer": OF_TOKEN, "basic": {"realm": "other"}}),
        ('Basic realm="a, Bearer b", Charset = UTF-8', {"basic": {"realm": "a, Bearer b", "charset": "UTF-8"}}),
        ("Bearer realm=first, Bearer realm=second", {"bearer": {"realm": "first"}}),
        ("", {}),
    ],
)
def test_each_challenge_has_its_own_parameters(header, offered) -> None:
    assert parse_challenges(header) == offered
