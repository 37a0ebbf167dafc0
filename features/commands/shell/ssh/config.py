"""The lines for ~/.ssh/config that make `ssh JOB.mesos` work."""

import shlex
import sys
from pathlib import Path

from mesos_actor.runtime.connection import Connection

SUFFIX = ".mesos"
"""The suffix of the host names that ssh treats as jobs."""
# OpenSSH writes %h in lower case. %n would keep the case, but paramiko does not know %n.
# Of the ciphers, AES-GCM costs the proxy the least CPU.
_TEMPLATE = """
Host *{suffix}
    ProxyCommand {command} -- '%h'
    # The SSH server is that command, on this machine, so there is no host key to check.
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    LogLevel ERROR
    Ciphers aes128-gcm@openssh.com"""


def config_text(cluster: Connection) -> str:
    """Return the lines. They depend on no variable, because an editor starts ssh without those of the user's shell."""
    words = [sys.executable, "-P", "-m", "mesos_actor", "ssh-proxy"]
    if cluster.masters:
        words += ["--masters", cluster.masters if isinstance(cluster.masters, str) else ",".join(cluster.masters)]
    if cluster.key_dir:
        words += ["--key-dir", str(Path(cluster.key_dir).expanduser().absolute())]
    if cluster.insecure:
        words.append("--insecure")
    if cluster.timeout_s != Connection().timeout_s:
        words += ["--timeout", f"{cluster.timeout_s:g}s"]
    return _TEMPLATE.format(suffix=SUFFIX, command=shlex.join(words).replace("%", "%%"))
