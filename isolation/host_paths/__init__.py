"""Access, through helper processes, to what a launch needs outside the work directory: accounts, homes, and the paths
that a job names.

A network file system or a name service can stop answering for any time, and NFS with root squash refuses root. So the
agent's loop and the launcher never touch either. A **helper** does: a small process with the ids of the task's user,
which may hang alone and is killed when its task is cancelled.

    processes.py       starts helpers and calls them, from threads
    helper_main.py     the helper's own program
    rights.py          which files of the host a launch may read
    files.py           reads such files through a helper
    accounts.py        looks up Unix users
    passwd.py          the lookup itself, which also knows the teams' accounts
    home_states.py     tells a home that is not mounted from a user who has none
    account_waits.py   holds launches until their user and home are known
    slow_starts.py     finds the path on which a start hangs, and tells the agent
"""
