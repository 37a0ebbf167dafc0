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
_LOGIN_IN_URL = re.compile(r"://[^/\s]*:[^/\s]*@").search


def looks_like_credential(name: str, value: str = "") -> bool:
    """Whether a variable seems to hold a password, a token or a key."""
    return bool(_CREDENTIAL(name) or _LOGIN_IN_URL(value))


def stays_at_home(name: str, value: str) -> bool:
    """Whether a variable describes the user's machine or session, or looks like a credential."""
    return bool(_OF_THE_MACHINE(name)) or looks_like_credential(name, value)
