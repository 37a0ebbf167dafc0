"""A pull gets the login of its own secret, or else the agent's; never one that is for another registry."""

import base64
import json
from pathlib import Path

import pytest
from msgspec.structs import replace

from mesos_actor.isolation.images.errors import ImageError
from mesos_actor.isolation.images.logins import Login, login_of
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.values import Command, ContainerSpec
from tests.isolation.benches import launch
from tests.saved_text import SAVED_FORMS

AUTHS = {
    "https://index.docker.io/v1/": {"auth": base64.b64encode(b"hub:se:cret").decode()},
    "reg.example:5": {"username": "all", "password": "a"},
    "reg.example:5/ads": {"username": "ads", "password": "b"},
    "helped.example": {},
}
CONFIG = json.dumps({"auths": AUTHS, "credsStore": "x"}).encode()


def find(image: str, secret: bytes = b"", file: Path | None = None) -> Login | None:
    command = Command((), container=ContainerSpec(image, pull_secret="s" if secret else ""))
    return login_of(replace(launch("c", command), pull_secret=SecretValue("s", secret)), file)


@pytest.mark.parametrize(
    ("image", "expected"),
    [
        ("python", Login("hub", "se:cret")),
        ("reg.example:5/ads/web", Login("ads", "b")),
        ("reg.example:5/adsl", Login("all", "a")),
        ("reg.example:55/ads", None),
        ("helped.example/a", None),
    ],
)
def test_the_most_specific_login_of_the_agent_applies(tmp_path: Path, image: str, expected: Login | None) -> None:
    (file := tmp_path / "config.json").write_bytes(CONFIG)

    assert find(image, file=file) == expected
    assert find(image, b"me:pass:word\n", file) == Login("me", "pass:word", "s")


@pytest.mark.parametrize("secret", [b"hunter2", b'{"hunter2', b'{"auths": {"a": {"auth": "hunter2!"}}}', CONFIG])
def test_a_useless_secret_is_named_but_not_shown(secret: bytes) -> None:
    with pytest.raises(ImageError, match="pull_secret: the secret 's'") as caught:
        find("other.example/a", secret)
    assert "hunter2" not in str(caught.value)


@pytest.mark.parametrize("form", SAVED_FORMS)
def test_a_login_is_the_same_however_it_was_saved(tmp_path: Path, form: str) -> None:
    save = SAVED_FORMS[form]
    (file := tmp_path / "config.json").write_bytes(save(CONFIG.decode()))

    assert find("python", save("me:word\n")) == Login("me", "word", "s")
    assert find("python", file.read_bytes()) == Login("hub", "se:cret", "s")
    assert find("python", file=file) == Login("hub", "se:cret")
