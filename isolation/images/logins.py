"""Finds the registry login for an image pull: in the launch's secret, or else in the agent's file. No error shows a
password.

Source: containers-auth.json(5), the format that `docker login` and `podman login` write.
"""

import base64
import hashlib
import re
from pathlib import Path

import msgspec

from mesos_actor.isolation.images.errors import ImageError, from_os_error
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.containers import LaunchContainer
from mesos_actor.protocol.validation.image_reference import DEFAULT_REGISTRY, parse_image_reference
from mesos_actor.runtime.user_text import decode_text


class Login(msgspec.Struct, frozen=True):
    """The credentials of a user of an image registry. `secret` names the secret that it is from; empty: it is the
    agent's, for all tasks.
    """

    user: str
    password: str
    secret: str = ""

    def __repr__(self) -> str:
        return f"Login({self.user!r})"


def fingerprint(login: Login | None) -> str:
    """Return what a task must share with the one that pulled an image, to use it without asking the registry."""
    if login is None or not login.secret:
        return ""
    return hashlib.sha256(f"{login.user}:{login.password}".encode()).hexdigest()


def login_advice(login: Login | None) -> str:
    """Return what to do when a registry refuses a pull with this login."""
    if login is None:
        return "does the image exist? If it is private, name a secret with its login in `pull_secret`"
    source = f"the secret {login.secret!r}" if login.secret else "the agent's --registry-auth"
    return f"does the image exist, and is the login in {source} right?"


class _Auth(msgspec.Struct, frozen=True):
    auth: str = ""
    username: str = ""
    password: str = ""


class _DockerConfig(msgspec.Struct, frozen=True):
    auths: dict[str, _Auth] = {}


def parse_logins(config_json: str, what: str, secret: str = "") -> dict[str, Login]:
    """Return the logins in Docker's `config.json`, by HOST or HOST/NAMESPACE. Raises ImageError."""
    try:
        auths = msgspec.json.decode(config_json, type=_DockerConfig).auths
    except ValueError, msgspec.MsgspecError, RecursionError:
        raise ImageError(f"{what} is not a config.json as `docker login` writes it") from None
    found = {}
    for name, entry in auths.items():
        user = entry.username
        password = entry.password
        if entry.auth:
            try:
                user, _, password = base64.b64decode(entry.auth, validate=True).decode().partition(":")
            except ValueError:
                raise ImageError(f"{what}: 'auth' of {name[:200]!r} is not base64 of USER:PASSWORD") from None
        if user:  # otherwise a credential helper has it, which the agent does not run
            place = re.sub(r"^https?://|(/v[12])?/?$", "", name)
            found[re.sub(r"^(index|registry-1)\.docker\.io", DEFAULT_REGISTRY, place)] = Login(user, password, secret)
    return found


def read_logins(auth_file: Path) -> dict[str, Login]:
    """Return the agent's logins. Raises ImageError."""
    what = f"the agent's --registry-auth {auth_file}"
    try:
        return parse_logins(decode_text(auth_file.read_bytes(), what), what)
    except OSError as error:
        raise from_os_error(what, error) from None
    except InvalidInput as error:
        raise ImageError(str(error)) from None


def login_of(launch: LaunchContainer, auth_file: Path | None) -> Login | None:
    """Return the login for the launch's image, if there is one. The file is read each time, because tokens expire and
    are renewed. Raises ImageError."""
    reference = parse_image_reference(launch.command.image)
    name = launch.command.pull_secret
    place = f"{reference.registry}/{reference.repository}"
    if not name:
        return None if auth_file is None or reference.is_on_disk else _most_specific(read_logins(auth_file), place)
    what = f"pull_secret: the secret {name!r}"
    if launch.pull_secret is None:
        raise ImageError(f"{what} did not come with the launch; launch again")
    try:
        text = decode_text(launch.pull_secret.data, what)
    except InvalidInput:
        raise ImageError(f"{what} is not UTF-8 text; set it again") from None
    if text.lstrip().startswith("{"):
        if login := _most_specific(parse_logins(text, what, name), place):
            return login
        raise ImageError(f"{what} has no login for {reference.registry} in 'auths'; set it to USER:PASSWORD")
    user, colon, password = text.rstrip("\n").partition(":")
    if not (user and colon):
        raise ImageError(f"{what} is neither USER:PASSWORD nor Docker's config.json; set it again")
    return Login(user, password, name)


def _most_specific(logins: dict[str, Login], place: str) -> Login | None:
    fitting = [name for name in logins if f"{place}/".startswith(f"{name}/")]
    return logins[max(fitting, key=len)] if fitting else None
