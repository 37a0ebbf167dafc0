"""The lab's teams and hosts."""

from tests.rig.premises import Layout, Team

MEMBER_OF_BOTH = "jo"
TEAMS = (
    Team("ads", "nobody", ("ada", "ben", "cy", "hal", "ivy", MEMBER_OF_BOTH)),
    Team("bio", "daemon", ("dee", "eve", "finn", "gil", MEMBER_OF_BOTH)),
)
REMOTE_MEMBER = "gil"
"""She works from home."""
REGISTRY_NUMBER = 250
REGISTRY = f"10.77.0.{REGISTRY_NUMBER}:5000"
LAYOUT = Layout(
    agents=5,
    master_options=("--http", "on", "--http-tls", "off"),
    teams=TEAMS,
    loop_disk_bytes=32 << 30,
    favours_masters=True,
    variables={"MESOS_ACTOR_INSECURE_REGISTRIES": REGISTRY, "MESOS_ACTOR_VOLUME_ROOTS": "/var/cache"},
)
STEADY_HOST = "a1"
"""It has Spark's drivers, and the job with the ssh session."""
SLOW_HOST = "a2"
DRAINED_HOST = "a4"
VANISHING_HOST = "a5"
STORE_HOSTS = ("a2", "a3", DRAINED_HOST)
"""Spark's drivers need the capacity on the steady host, and a member that is lost for good has to be replaced by
hand."""
