"""Which of the environment variables of a user's shell may go to the cluster without being named."""

from __future__ import annotations

import re

_OF_THE_MACHINE = re.compile(
    r"""
    (MAN|PYTHON|CLASS|LIBRARY_)?PATH | HOME | USER(NAME)? | LOGNAME | SHELL | (OLD)?PWD | TE?MP(DIR)? | HOST(NAME)?
    | DISPLAY | TERM | VIRTUAL_ENV | (LD|DYLD|XDG|SSH|DBUS|CONDA|MESOS|SLURM|NVIDIA)_\w*
    | \w+_(VISIBLE_DEVICES|HOME|PROXY|proxy)
    """,
    re.VERBOSE,
).fullmatch
_CREDENTIAL = re.compile(
    r"TOKEN(?!IZER)|SECRET|PASSW|PASSPHRASE|CREDENTIAL|(^|_)((API)?KEY|PASS|PWD|AUTH)(_|$)", re.I
).search
_NAMES_CREDENTIAL = re.compile(
    r"\w*(password|passwd|secret|(api|access|private)_?key|(^|auth_|access_|api_)token)", re.I
).fullmatch
_WORDS = re.compile(r"[A-Za-z_]+").findall
_LOGIN_IN_URL = re.compile(r"://[^/\s]*:[^/\s]*@").search


def looks_like_credential(name: str, value: str = "") -> bool:
    """Whether a variable seems to hold a password, a token or a key."""
    return bool(_CREDENTIAL(name) or _LOGIN_IN_URL(value))


def holds_credential(name: str, pickled: bytes) -> bool:
    """Whether a Python variable seems to be a credential, or to have one under a key or an attribute."""
    text = pickled.decode("latin-1")
    return looks_like_credential(name, text) or any(map(_NAMES_CREDENTIAL, _WORDS(text)))


def stays_at_home(name: str, value: str) -> bool:
    """Whether a variable describes the user's machine or session, or looks like a credential."""
    return bool(_OF_THE_MACHINE(name)) or looks_like_credential(name, value)
