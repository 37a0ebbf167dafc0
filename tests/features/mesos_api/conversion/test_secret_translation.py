"""Mesos' Secret messages in a command's environment and volumes."""

from typing import Any

import pytest

from mesos_actor.features.mesos_api.conversion.translation import command_of
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.values import Command, SecretUse
from mesos_actor.protocol.validation.secrets import secret_uses_error

DB = {"type": "REFERENCE", "reference": {"name": "db", "key": "password"}}
INLINE = {"type": "VALUE", "value": {"data": b"inline"}}


def converted(variables: dict[str, Any], files: dict[str, Any]) -> Command:
    listed = [{"name": name, "type": "SECRET", "secret": secret} for name, secret in variables.items()]
    volumes = [{"container_path": path, "source": {"type": "SECRET", "secret": one}} for path, one in files.items()]
    return command_of({"value": "true", "environment": {"variables": listed}}, {"type": "MESOS", "volumes": volumes})


def test_references_name_the_roles_secrets_and_a_value_is_a_variable() -> None:
    command = converted({"A": DB, "B": INLINE}, {"file": DB})

    assert command.env == {"B": "inline"}
    assert command.secrets == ("db.password",)
    assert command.container is None
    assert command.secret_uses == (SecretUse("db.password", variable="A"), SecretUse("db.password", path="file"))
    assert secret_uses_error(command) is None


@pytest.mark.parametrize(
    ("variables", "files", "text"),
    [
        ({}, {"file": INLINE}, "needs a 'reference'"),
        ({"A": {"reference": {"name": "../db"}}}, {}, "not the name of a secret"),
        ({"A": {"value": {"data": b"\xff"}}}, {}, "not UTF-8"),
        ({f"A{number}": DB for number in range(99)}, {}, "at most"),
    ],
)
def test_an_unusable_secret_is_refused(variables: dict[str, Any], files: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        converted(variables, files)


@pytest.mark.parametrize(
    "use",
    [
        SecretUse("other", "A"),
        SecretUse("db"),
        SecretUse("db", "A=B"),
        SecretUse("db", "MESOS_SANDBOX"),
        *(SecretUse("db", path=path) for path in ("..", ".", "/etc/password", "a/b", "a\0")),
    ],
)
def test_a_secret_goes_only_to_a_variable_or_into_the_sandbox(use: SecretUse) -> None:
    assert secret_uses_error(Command(("true",), secrets=("db",), secret_uses=(use,)))
