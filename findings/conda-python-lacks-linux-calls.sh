#!/usr/bin/env bash
# conda-forge's Python 3.15.0 for linux-64 lacks functions that Python's manual lists for Linux, on any kernel and glibc.
#
# It is built for glibc 2.17, and CPython decides what it offers when it is compiled. So a process supervisor that works
# with a distribution's Python 3.11 fails with this newer one. Needs micromamba.
#
# Seen: os.pidfd_open, signal.pidfd_send_signal, os.memfd_create, os.copy_file_range and socket.TCP_NOTSENT_LOWAT are
# missing, and os.posix_spawn(setsid=True) raises NotImplementedError, while the same process can call pidfd_open(2).
set -euo pipefail
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
micromamba create -q -y -p "$dir/env" -c conda-forge 'python=3.15.0=*_cp315' >/dev/null
"$dir/env/bin/python" - <<'P'
import ctypes, os, signal, socket, sys

print(sys.version, "on", os.confstr("CS_GNU_LIBC_VERSION"))
assert ctypes.CDLL(None).syscall(434, os.getpid(), 0) >= 0, "this kernel has no pidfd_open"
names = {os: "pidfd_open memfd_create copy_file_range", signal: "pidfd_send_signal", socket: "TCP_NOTSENT_LOWAT"}
present = [name for module, its in names.items() for name in its.split() if hasattr(module, name)]
assert not present, f"this behaves in another way now: {present}"
try:
    os.posix_spawn("/bin/true", ["true"], {}, setsid=True)
except NotImplementedError as error:
    print("all five names are missing;", error)
else:
    sys.exit("this behaves in another way now: setsid works")
P
