"""Tells which local files must not travel with a folder. The whole team can read a task's copy."""

import os
import re
import stat

from mesos_actor.transport.security import KEY_FILES

_OPEN_TO_OTHERS = stat.S_IRGRP | stat.S_IROTH
_KEY_NAMES = frozenset({*KEY_FILES, "agents.key", "previous.key"})
_KEY_SIZES_BYTES = range(40, 43)
"""A cluster's key is one line of 40 characters. That tells it from a `client.key` for TLS."""
_PUBLIC_IN_SSH = re.compile(r".*\.pub|config|known_hosts.*|authorized_keys2?").fullmatch
_CREDENTIALS = re.compile(
    r"""id_(rsa|dsa|ecdsa|ed25519)(_sk)?
    | (?! .*\.(example|sample|template|dist)$ ) (
        .*\.env | \.env([._-].*|rc) | \.Renviron | \.flaskenv
      | \.(aws|azure|docker|gnupg|kaggle|kube|oci|password-store|pki|ssh)
      | \.(boto|dockercfg|my\.cnf|netrc|npmrc|pgpass|pypirc|s3cfg|terraformrc)
      | \..*(credential|history|passw|secret|token|api.?key).* | \.keys?
      | (.*[._-])? (credentials?|creds|secrets?|passwords?|api.?keys?|(access|private|secret).?keys?)
        \.(cfg|conf|csv|ini|json|properties|toml|txt|ya?ml)
      | ((access|api|auth|bot|gh|github|gitlab|hf|huggingface|refresh|slack)[._-]?)? token\.(json|pickle|txt)
      | kaggle\.json | (client.?secret|service.?account([._-]key)?)(_[0-9].*)?\.json | kubeconfig | rclone\.conf
      | (.*[._-])? (priv|private)?key\.pem | (ca|private|server|ssl|tls)\.key | .*\.(keytab|p12|pfx|ppk)
    )""",
    re.VERBOSE | re.IGNORECASE,
)
"""The names under which programs keep credentials. Other hidden files are settings or data, as `.zarray` is. A visible
name must be more exact, since `secrets.py` is code, and `tokens.txt` and `cert.pem` are data."""


def is_key(path: str, found: os.stat_result) -> bool:
    """Whether a file is a secret key of a cluster, or one of the user's for SSH. It stays even if git tracks it."""
    directory, _, name = path.rpartition("/")
    if name in _KEY_NAMES:
        return found.st_size in _KEY_SIZES_BYTES
    return "/.ssh/" in f"/{directory}/" and not _PUBLIC_IN_SSH(name)


def has_private_name(name: str) -> bool:
    """Whether a file or a directory of this name usually holds credentials."""
    return _CREDENTIALS.fullmatch(name) is not None


def is_closed(mode: int, folder_mode: int) -> bool:
    """Whether only its owner may read a file, although others may read the folder that is sent."""
    return not mode & _OPEN_TO_OTHERS and bool(folder_mode & _OPEN_TO_OTHERS)
