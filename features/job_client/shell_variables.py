"""Which of the variables of a user's shell, or of a program, may go to the cluster without being asked for."""

import re
from collections.abc import Mapping

from mesos_actor.protocol.environment import OF_AN_MPI_RANK, OF_THREADS

LEAST_TOKEN_CHARS = 8
"""A shorter value is no token or key, whatever its name is: `MAX_TOKENS=5`, `SORT_KEY=age`."""
_OF_THE_MACHINE = re.compile(
    r"""
    (MAN|INFO|LOC)?PATH | HOME | USER(NAME)? | LOGNAME | SHELL | (OLD)?PWD | TMPDIR | TZDIR | HOSTNAME | SHLVL | _
    | (WAYLAND_)?DISPLAY | XAUTHORITY | (COLOR)?TERM | TERMINFO | LINES | COLUMNS | TMUX | STY | WINDOWID | LS_COLORS
    | MAIL | VIRTUAL_ENV | PYTHONHOME | BASH_ENV | KRB5CCNAME | INVOCATION_ID | JOURNAL_STREAM | NOTIFY_SOCKET
    | (LD|DYLD|XDG|SSH|GPG|SUDO|DBUS|TERM|TMUX|ITERM|VSCODE|WSL|CONDA|MESOS|SLURM|NVIDIA)_\w*
    | \w+_(VISIBLE_DEVICES|HOME|PROXY|proxy|ASKPASS|CACHE_DIR|CERT|CERT_FILE|CERT_DIR|CA_BUNDLE|CA_CERTS)
    """,
    re.VERBOSE,
).fullmatch
_SEARCH_PATH = re.compile(r"(PYTHON|CLASS|(LD_)?LIBRARY_)PATH").fullmatch
_OF_THE_SHARE = re.compile(rf"{OF_THREADS}|ZE_AFFINITY_MASK|GPU_DEVICE_ORDINAL").fullmatch
_OF_A_TASK = re.compile(
    rf"(LOCAL_)?(RANK|WORLD_SIZE)|MASTER_(ADDR|PORT)|PORT(S|\d*|_.*)|HOST|GLOO_SOCKET_IFNAME|{OF_AN_MPI_RANK}"
).fullmatch
_PASSWORD = re.compile(r"SECRET|PASSW|PASSPHRASE|CREDENTIAL|(^|_)(PASS|PWD?)$", re.IGNORECASE).search
_TOKEN = re.compile(
    r"TOKEN(?!IZER)|WEBHOOK|COOKIE|(^|_)((API)?KEY|AUTH|AUTHORIZATION|DSN|PAT)(_|$)", re.IGNORECASE
).search
_FIELD = re.compile(
    r"\w*(password|passwd|secret|(api|access|private)_?key|(^|auth_|access_|api_)token|authorization)", re.IGNORECASE
).fullmatch
_WORDS = re.compile(r"[A-Za-z_]+").findall
_LONG_TEXT = re.compile(f"[ -~]{{{LEAST_TOKEN_CHARS},}}").search
_LOGIN_IN_URL = re.compile(r"://[^/\s]*:[^/\s]*@|https?://[^/\s@]{16,}@").search


def looks_like_credential(name: str, value: str) -> bool:
    """Whether a variable seems to hold a password, a token or a key."""
    return bool(_PASSWORD(name) or (_TOKEN(name) and _LONG_TEXT(value)) or _LOGIN_IN_URL(value))


def holds_credential(name: str, pickled: bytes, environment: Mapping[str, str]) -> bool:
    """Whether a Python variable seems to be a credential, to have one in a field, or to have one of `environment`."""
    text = pickled.decode("latin-1")
    if looks_like_credential(name, text) or any(map(_FIELD, _WORDS(text))):
        return True
    long_ones = (item for item in environment.items() if len(item[1]) >= LEAST_TOKEN_CHARS and item[1] in text)
    return any(looks_like_credential(key, value) and not describes_machine(key, value) for key, value in long_ones)


def describes_machine(name: str, value: str) -> bool:
    """Whether a variable describes the user's machine or session. `TEMP` may be a temperature too."""
    return bool(_OF_THE_MACHINE(name) or _SEARCH_PATH(name)) or (name in ("TMP", "TEMP") and "/" in value)


def is_search_path(name: str) -> bool:
    """Whether a variable says where a program finds its modules or libraries."""
    return bool(_SEARCH_PATH(name))


def describes_task(name: str) -> bool:
    """Whether the cluster sets this variable to fit each task."""
    return bool(_OF_THE_SHARE(name) or _OF_A_TASK(name))


def stays_at_home(name: str, value: str, *, is_in_task: bool) -> bool:
    """Whether a typed command leaves out this variable, credential or not. Outside a task, `RANK` or `PORT` is the
    user's own."""
    if is_search_path(name):
        return False
    return describes_machine(name, value) or bool(_OF_THE_SHARE(name) or (is_in_task and _OF_A_TASK(name)))
