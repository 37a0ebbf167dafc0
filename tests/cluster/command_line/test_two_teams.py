"""What a guest is told to be able to do, and what a member of two teams and her jobs' credentials can do."""

from __future__ import annotations

import json
import os
from pathlib import Path

import pytest

from tests.cluster.members import UNIX_USER, can_have_members, invite
from tests.cluster.real_cluster import Cluster, until

pytestmark = pytest.mark.slow
OTHER_USER = "daemon"


def test_an_invitation_says_what_the_guest_can_do(cluster: Cluster) -> None:
    account = "as root" if os.geteuid() == 0 else "as whoever runs each agent"
    assert f"bob can run commands {account}" in cluster.cli("invite", "user", "bob").err
    assert "cannot be a team's Unix user" in cluster.cli("invite", "user", "ann", "--team", "root").err

    invited = cluster.cli("invite", "user", "ann", "--team", UNIX_USER)
    assert "bob is in no team" in invited.err
    assert ("ann can run commands" in invited.err) is (os.geteuid() != 0)
    assert "eve is in no team, and can start nothing" in cluster.cli("invite", "user", "eve").err

    ann = {"MESOS_ACTOR_KEY_DIR": str(cluster.directory / "keys-of-ann")}
    assert cluster.cli(*invited.out.split()[1:], env=ann).status == 0
    if can_have_members():
        assert cluster.cli("run", "--", "id", "-un", env=ann).out.strip() == UNIX_USER


@pytest.mark.skipif(not can_have_members(), reason="needs root")
def test_work_and_credentials_have_the_rights_of_their_role(cluster: Cluster) -> None:
    carol = invite(cluster, "carol")
    cluster.ok("access", "set", "@ads", "--members", "carol", "--roles", "ads", "--users", OTHER_USER)
    cluster.ok("access", "set", "@lab", "--members", "carol", "--roles", "lab", "--users", UNIX_USER)
    assert cluster.cli("run", "--role", "lab", "--", "id", "-un", env=carol).out.strip() == UNIX_USER
    assert "in the role 'lab'" in cluster.cli("run", "--role", "lab", "--user", OTHER_USER, "--", "true", env=carol).err

    show_key = "cd $MESOS_ACTOR_SECRETS; cat client.key; echo; cat cluster.pub; echo end; exec sleep 600"
    for role in ("ads", "lab"):
        options = ("--name", f"of-{role}", "--role", role, "--credential", "--cpus", "0.1", "--shell")
        assert cluster.cli("submit", *options, "--", show_key, env=carol).status == 0
    until(lambda: all(cluster.cli("logs", name).out.endswith("end\n") for name in ("of-ads", "of-lab")), "both keys")

    key, _, published = cluster.ok("logs", "of-lab").removesuffix("end\n").partition("\n")
    directory = Path(cluster.directory, "taken")
    directory.mkdir(mode=0o700)
    for name, text in (("client.key", key), ("cluster.pub", published)):
        (directory / name).touch(mode=0o600)
        (directory / name).write_text(text)
    taken = {"MESOS_ACTOR_KEY_DIR": str(directory)}

    ran = cluster.cli("run", "--cpus", "0.1", "--", "id", "-un", env=taken)
    assert ran.out.strip() == UNIX_USER, ran
    assert cluster.cli("submit", "--name", "child", "--cpus", "0.1", "--", "true", env=taken).status == 0
    assert cluster.cli("wait", "child", env=taken).status == 0
    assert cluster.cli("exec", "of-lab", "--", "id", "-un", env=taken).out.strip() == UNIX_USER
    assert "end" in cluster.cli("logs", "of-lab", env=taken).out
    assert {job["roles"][0] for job in json.loads(cluster.cli("jobs", "--json", env=taken).out)} == {"lab"}

    (hidden,) = (job["framework_id"] for job in json.loads(cluster.ok("jobs", "--json")) if job["name"] == "of-ads")
    for command in ("run", "submit"):
        assert "only the job's role" in cluster.cli(command, "--role", "ads", "--", "true", env=taken).err
    for arguments in (("logs", hidden), ("exec", hidden, "--", "true"), ("cancel", hidden)):
        assert cluster.cli(*arguments, env=taken).status != 0
    assert cluster.cli("cancel", "of-lab").status == 0
    assert cluster.cli("cancel", "of-ads").status == 0
