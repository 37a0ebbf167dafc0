"""`ssh JOB.mesos`: an SSH server that runs on the user's own machine, as the ProxyCommand of ssh.

`config` has the lines for ssh. `server` accepts the connection, and turns each of its channels into an exec session
(`sessions`) or a connection of a forward. So the cluster speaks no SSH, and the agent authorizes and audits every
command. `programs` says what a session runs; for files and for other hosts' ports that is the source of `sftp_server`
or `connector`, on whichever Python the task has.
"""

import warnings

# An older asyncssh names DSA, which we do not use. The warning would land in the standard error of the user's command.
warnings.filterwarnings("ignore", "DSA is deprecated", module=r"asyncssh\.")
