"""Converts the mesos.v1.Secret messages of a command's environment and volumes to the secrets of its role."""

from __future__ import annotations

from typing import Any

from msgspec.structs import replace

from ....protocol.errors import InvalidInput
from ....protocol.messages.bounds import MAX_ID_CHARS
from ....protocol.messages.container_values import SecretUse
from ....protocol.messages.values import Command
from ....protocol.validation.secrets import MAX_TASK_SECRETS, secrets_error

Json = dict[str, Any]

MAX_USES = 2 * MAX_TASK_SECRETS


def is_secret_volume(volume: Json) -> bool:
    """Whether a mesos.v1.Volume has a secret as its source."""
    return "secret" in volume.get("source", {})


def with_secrets(command: Command, info: Json, container: Json) -> Command:
    """Return `command` with the secrets of a mesos.v1.CommandInfo and its ContainerInfo. A reference names a secret of
    the task's role. A value that the message itself holds becomes an ordinary variable. Raises InvalidInput."""
    variables = [one for one in info.get("environment", {}).get("variables", ()) if "secret" in one]
    volumes = list(filter(is_secret_volume, container.get("volumes", ())))
    if not (variables or volumes):
        return command
    env, uses = dict(command.env), []
    for one in variables:
        if "value" in one["secret"]:
            try:
                env[one["name"]] = one["secret"]["value"]["data"].decode()
            except UnicodeDecodeError:
                raise InvalidInput(f"The secret of the variable '{one['name']:.100}' is not UTF-8 text") from None
        else:
            env.pop(one["name"], None)
            uses.append(SecretUse(_name_of(one["secret"]), variable=one["name"]))
    uses += (SecretUse(_name_of(one["source"]["secret"]), path=one["container_path"]) for one in volumes)
    names = tuple(dict.fromkeys(use.name for use in uses))
    if len(uses) > MAX_USES or any(len(use.variable + use.path) > MAX_ID_CHARS for use in uses):
        raise InvalidInput(f"Use secrets in at most {MAX_USES} variables and paths of up to {MAX_ID_CHARS} characters")
    if problem := secrets_error(names):
        raise InvalidInput(f"Invalid secret: {problem}")
    return replace(command, env=env, secrets=names, secret_uses=tuple(uses))


def _name_of(secret: Json) -> str:
    """The name of a referenced secret; `NAME.KEY` if the reference has a key."""
    if "reference" not in secret:
        raise InvalidInput("The secret needs a 'reference'; store its value with `mesos-actor secret set`")
    return ".".join(filter(None, (secret["reference"]["name"], secret["reference"].get("key"))))
