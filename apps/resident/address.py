"""The name of a resident's socket. Commands share a resident only if they agree in all that is fixed at its start.

The name keeps honest commands apart, and protects nothing: `peers` does that.
"""

import posix
import sys
lazy from _ctypes import call_function, dlopen, dlsym

PACKAGE = __file__.rsplit("/", 3)[0]
"""The directory of `mesos_actor`."""

_STARTUP_PREFIXES = (b"LANG", b"LC_", b"LOCPATH", b"LD_", b"GLIBC_", b"MALLOC_", b"OPENSSL_")
"""The prefixes of the variables that the loader and the libraries read when a process starts."""
_STARTUP_NAMES = (b"HOME", b"MESOS_CONTAINER_ID", b"MESOS_ACTOR_LAUNCH")
"""Further variables in which commands must agree to share a resident. The home may hold packages. The others give each
task its own resident, and let the launcher find that.
"""
_IN_EACH_REQUEST = (b"PYTHONUNBUFFERED", b"PYTHONIOENCODING", b"PYTHONDONTWRITEBYTECODE")

_SYSCALLS = {"x86_64": (250, 252), "aarch64": (219, 31), "riscv64": (219, 31), "ppc64le": (271, 274)}
"""Machine -> the numbers of keyctl(2) and ioprio_get(2)."""
_KEYCTL_GET_KEYRING_ID = 0
_SESSION_KEYRING = -3
_IOPRIO_WHO_PROCESS = 1
_PRIME = (1 << 127) - 25


def startup_variables() -> dict[bytes, bytes]:
    """Return those of our variables that have had their effect by now. They are the whole environment of a resident."""
    prefixes = _STARTUP_PREFIXES if sys.flags.ignore_environment else (*_STARTUP_PREFIXES, b"PYTHON")
    return {
        name: value
        for name, value in posix.environ.items()
        if (name in _STARTUP_NAMES or name.startswith(prefixes)) and name not in _IN_EACH_REQUEST
    }


def interpreter() -> list[str]:
    """Return the command that starts an interpreter like this one, given `startup_variables`."""
    options = "-Ps" if sys.flags.no_user_site else "-P"
    return [sys.executable, options, "-X", f"utf8={sys.flags.utf8_mode}"]


def can_be_reproduced() -> bool:
    """Whether `interpreter` would behave like this one, in whichever directory it runs."""
    options = sys.orig_argv[1 : -len(sys.argv)]
    if not sys.executable or set("".join(options)) - set("-EIPSsm"):
        return False

    variables = startup_variables()
    for name in (b"PYTHONPATH", b"PYTHONHOME", b"PYTHONUSERBASE"):
        if variables.get(name) and not all(path.startswith(b"/") for path in variables[name].split(b":")):
            return False
    return True


def socket_name(circumstances: list[object]) -> bytes:
    """Return the abstract name for these circumstances. Raises ImportError in a Python without ctypes."""
    facts = (circumstances, _not_in_proc(circumstances), PACKAGE, interpreter(), sorted(startup_variables().items()))
    digest = int.from_bytes(ascii(facts).encode()) % _PRIME  # loading hashlib would take a tenth of the front's time
    return b"\0mesos-actor/%d/%032x" % (posix.geteuid(), digest)


def _not_in_proc(circumstances: list[object]) -> list[int]:
    """Return our session keyring, which opens files on AFS and encrypted homes, and our priority for disks."""
    numbers = _SYSCALLS.get(posix.uname().machine)
    if numbers is None or b"Seccomp:\t0" not in circumstances:  # a filter may punish these calls with death
        return []

    keyctl, ioprio_get = numbers
    syscall = dlsym(dlopen(None), "syscall")  # type: ignore[arg-type]
    keyring = call_function(syscall, (keyctl, _KEYCTL_GET_KEYRING_ID, _SESSION_KEYRING, 0))
    disk_priority = call_function(syscall, (ioprio_get, _IOPRIO_WHO_PROCESS, 0))
    return [keyring, disk_priority]
