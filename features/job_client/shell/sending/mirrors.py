"""Translates pip's settings into the package index that uv is to use. uv reads none of pip's settings by itself.

An index's address may hold a password. So the settings are read with the rights of whoever installs, and reach uv in
variables: a command line is visible to all users. The scripts load this file alone, so it imports nothing of ours.
"""

import configparser
import os
import re
import sys
from pathlib import Path
from typing import NamedTuple
from urllib.parse import unquote, urlsplit

_CONNECTION_VARIABLES = {
    "UV_INSECURE_HOST": "trusted-host",
    "SSL_CERT_FILE": "cert",
    "SSL_CLIENT_CERT": "client-cert",
    "ALL_PROXY": "proxy",
}
_OWN_INDEX = re.compile(r"(?m)^\s*(-i|--index-url|--no-index|index-url\s*=|no-index\s*=\s*true)|\bdefault\s*=\s*true")
"""Finds a replacement for PyPI in a requirements file, a uv.toml or a pyproject.toml."""


class Mirror(NamedTuple):
    """The environment and the options that make a uv command use the configured package index."""

    env: dict[str, str]
    options: list[str]
    replaces_pypi: bool


def find_mirror(request: str = "") -> Mirror:
    """Translate pip's settings for uv. An index has precedence if uv's own settings name it, or `request`, which is the
    text of a requirements file or a pyproject.toml. Raises OSError.
    """
    pip = read_pip_settings()
    env = {variable: " ".join(pip[key].split()) for variable, key in _CONNECTION_VARIABLES.items() if key in pip}
    uv_files = [folder / "uv/uv.toml" for folder in (*_site_folders(), Path("/etc"), _user_folder())]
    texts = [request, *(file.read_text() for file in uv_files if os.access(file, os.R_OK))]
    if os.environ.keys() & {"UV_DEFAULT_INDEX", "UV_INDEX_URL"} or any(map(_OWN_INDEX.search, texts)):
        return Mirror(env | dict(os.environ), [], replaces_pypi=True)

    if "index-url" in pip:
        env["UV_DEFAULT_INDEX"] = pip["index-url"]
    if links := _existing(pip.get("find-links", "")):
        env["UV_FIND_LINKS"] = ",".join(links)
    # pip takes the best version of all indexes. That rule would let PyPI outbid a private index of the request's own.
    has_private_index = re.search(r"extra-index-url|index]]", "".join(texts)) or "UV_INDEX" in os.environ
    if not has_private_index and (indexes := _existing(pip.get("extra-index-url", ""))):
        env |= {"UV_EXTRA_INDEX_URL": " ".join(indexes), "UV_INDEX_STRATEGY": "unsafe-best-match"}

    is_offline = pip.get("no-index", "").lower() in ("1", "true", "yes", "on")
    return Mirror(env | dict(os.environ), ["--no-index"] if is_offline else [], is_offline or "index-url" in pip)


def read_pip_settings() -> dict[str, str]:
    """Return what `pip install` would take from its files and variables. Raises OSError for a malformed file."""
    named = os.environ.get("PIP_CONFIG_FILE", "")
    files = [*(folder / "pip/pip.conf" for folder in _site_folders()), Path("/etc/pip.conf")]
    if not os.access(named, os.F_OK):
        files += [_home() / ".pip/pip.conf", _user_folder() / "pip/pip.conf"]
    files += [Path(sys.prefix, "pip.conf"), Path(named)]

    parser = configparser.RawConfigParser()
    for file in files if named != os.devnull else ():
        try:
            parser.read(file)
        except configparser.Error, UnicodeError:  # the error would quote the line, with any password
            raise OSError(f"{file} is malformed; `pip config list` shows where") from None

    pairs = [pair for section in ("global", "install") if section in parser for pair in parser.items(section)]
    pairs += [(name.removeprefix("PIP_"), value) for name, value in os.environ.items() if name.startswith("PIP_")]
    return {key.lower().replace("_", "-"): value.strip() for key, value in pairs if value}


def hide_passwords(text: str) -> str:
    """Return `text` without the user names and passwords of its URLs. A user name is often a token."""
    return re.sub(r"://\S*@", "://****@", text)


def _existing(places: str) -> list[str]:
    """Return the URLs, and the folders that exist. pip passes over a folder that is missing, while uv fails."""
    return [
        place if "://" in place else str(Path(place).absolute())
        for place in places.split()
        if place.startswith(("http:", "https:")) or os.access(unquote(urlsplit(place).path), os.R_OK)
    ]


def _site_folders() -> list[Path]:
    return [Path(folder) for folder in (os.environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":")]


def _user_folder() -> Path:
    return Path(os.environ.get("XDG_CONFIG_HOME") or _home() / ".config")


def _home() -> Path:
    return Path(os.environ.get("HOME", "/"))
