"""Migrations: the only code that knows the stored formats of the releases 0.4 to 0.6.

They run once, when a stopped daemon's `directory` or a `backup` is opened. Each finds its work in the data itself, and
changes nothing that is in today's format. So a migration that was killed, or has met a full disk, is simply repeated.
The directory's file `release` is raised last, and then no migration runs there again.

    directory           checks a work directory, and runs the migrations that it needs
    backup              converts a backup while it is imported
    default_directory   finds the work directory that a user's daemons had before hosts could share a home
    registry_log        rewrites a master's snapshot and log
    registry_rules      applies an old log by the rules under which it was written
    job_logs            converts the jobs in the registry, with `former_defaults`, `actor_modules` and `identities`
    history             converts the ended jobs in the history
    output_notes        converts what sandboxes and saved results say about redirected output
"""

from mesos_actor.protocol.releases import Release

OLDEST_RELEASE = Release(0, 4)
"""The first release whose data can be migrated."""
TOO_OLD_REMEDY = (
    f"export a backup while a master and an agent run mesos-actor {OLDEST_RELEASE} or later, and import that here"
)
"""The way out for a registry that is older."""
UNCHANGED_SINCE = Release(0, 7)
"""The first release whose data needs no migration, because formats have only grown since."""
