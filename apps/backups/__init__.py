"""Backups: the registry, which has the fingerprint of the cluster's key, and the history, in one file.

`file` has the format, and `history` reads and restores the history's rows. `registry export` and `registry import` use
both. For the daily backups, the leader's `port` runs `daily` as a child process.
"""
