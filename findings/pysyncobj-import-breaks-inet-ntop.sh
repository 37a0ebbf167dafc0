#!/usr/bin/env bash
# pysyncobj 0.3.17: on Linux, `import pysyncobj` breaks socket.inet_ntop for the whole program.
#
# The package carries versions of inet_pton and inet_ntop for Windows, and installs them in the module `socket`. Only the
# first assignment is inside `if os.name == 'nt'`. Other libraries then fail far from the cause: psutil cannot list
# connections any more.
#
# Seen: before the import, inet_ntop gives 127.0.0.1. After it, inet_ntop and psutil's net_connections raise
# "TypeError: not_windows() takes 0 positional arguments but 5 were given".
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check pysyncobj==0.3.17 psutil==7.2.2
"$dir/venv/bin/python" - <<'P'
import socket

import psutil

server = socket.create_server(("127.0.0.1", 0))


def outcomes():
    for ask in (
        lambda: socket.inet_ntop(socket.AF_INET, bytes([127, 0, 0, 1])),
        lambda: psutil.Process().net_connections()[0].laddr.ip,
    ):
        try:
            yield ask()
        except TypeError as error:
            yield str(error)


before = list(outcomes())
import pysyncobj

after = list(outcomes())
print(f"before the import: {before}\nafter it: {after}")
assert before == ["127.0.0.1"] * 2 and all("not_windows()" in one for one in after), "this behaves in another way now"
P
