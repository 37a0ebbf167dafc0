"""The commands that ssh's channels run in the task. A script finds the program, since only the task knows its files.

The scripts travel in variables, so that the arguments, which the audit log shows, are what the user has asked for.
"""

from collections.abc import Mapping
from pathlib import Path

from mesos_actor.protocol.environment import PYTHON
from mesos_actor.protocol.messages.values import Command

# A team's system user may have nologin for a shell. This is no login shell: /etc/profile would replace the task's PATH.
_SHELL = """
own=$(getent passwd "$(id -u 2>/dev/null)" 2>/dev/null)
for SHELL in "$SHELL" "${own##*:}" /bin/bash /bin/sh; do
    case $SHELL in */nologin | */false) continue ;; esac
    [ -x "$SHELL" ] && break
done
export SHELL
unset SSH_SCRIPT
[ $# = 0 ] && exec "$SHELL"
exec "$SHELL" -c "$1"
"""
_OPENSSH_SFTP = """
for folder in /usr/lib/openssh /usr/libexec/openssh /usr/lib/ssh; do
    [ -x $folder/sftp-server ] && exec $folder/sftp-server
done
"""
_PYTHON = f"""
for python in "${PYTHON}" "$(command -v python3)"; do
    [ -x "$python" ] && exec "$python" -I -S -c "$SSH_SOURCE" "$@"
done
"""
_NO_SFTP = "echo 'the task has neither python3 nor sftp-server; copy with rsync, or with tar through ssh' >&2; exit 127"
_NO_CONNECTOR = "echo 'the task has no python3, so only ports of localhost can be forwarded' >&2; exit 127"


def shell_command(line: str | None, env: Mapping[str, str]) -> Command:
    """Return the command that runs `line` in the user's shell; for None, that shell itself."""
    argv = ("/bin/sh", "-c", 'eval "$SSH_SCRIPT"', "ssh")
    return Command(argv if line is None else (*argv, line), env={**env, "SSH_SCRIPT": _SHELL}, input=True)


def sftp_command() -> Command:
    """Return the command that serves SFTP on its standard streams."""
    return _python_command(_OPENSSH_SFTP + _PYTHON + _NO_SFTP, "sftp_server")


def connector_command(*address: str) -> Command:
    """Return the command that connects its standard streams to a host and a port, or to the path of a Unix socket."""
    return _python_command(_PYTHON + _NO_CONNECTOR, "connector", *address)


def _python_command(script: str, module: str, *arguments: str) -> Command:
    source = Path(__file__).with_name(f"{module}.py").read_text()
    line = f'eval "$SSH_SCRIPT" # {PYTHON}'  # an agent sets that variable only for a command that names it
    env = {"SSH_SCRIPT": script, "SSH_SOURCE": source}
    return Command(("/bin/sh", "-c", line, module, *arguments), env=env, input=True)
