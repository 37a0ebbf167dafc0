"""Which account and role a guest gets, and what a member of two teams and her jobs' credentials can do."""

import json
import os
import pwd
import re
from pathlib import Path

import pytest

from tests.cluster.members import UNIX_USER, can_have_members, invite
from tests.cluster.real_cluster import Cluster, until

pytestmark = pytest.mark.slow
OTHER_USER = "daemon"


def test_an_invitation_hands_out_nobodys_account(cluster: Cluster) -> None:
    """Each guest is named like an account that every host has."""
    guests = {"root": invite(cluster, "root"), "ann": invite(cluster, "ann", "--team", UNIX_USER)}
    accounts = {"root": "mesos-team-root", "ann": f"mesos-team-{UNIX_USER}"}
    user_ids = set()
    for name, env in guests.items():
        ended = cluster.cli("run", "--shell", "--", "touch ~/x && id -un && id -u && id -G", env=env)
        if os.geteuid() != 0:
            assert ended.status != 0 and "only an agent run by root" in ended.err, ended
        elif can_have_members():
            account, user_id, group_ids = ended.out.splitlines()
            assert account == accounts[name]
            assert group_ids == user_id
            user_ids.add(int(user_id))
    assert user_ids.isdisjoint(entry.pw_uid for entry in pwd.getpwall())
    assert len(user_ids) == (2 if can_have_members() else 0)

    assert "must stay on" in cluster.cli("access", "off").err
    file = cluster.write_file("teams.toml", "enforced = false\n" + cluster.ok("team", "show"))
    assert "must stay on" in cluster.cli("apply", "--force", file).err


def test_a_guest_gets_a_shared_account_only_by_its_name(cluster: Cluster) -> None:
    friend = invite(cluster, "friend", "--users", ":agent")
    assert cluster.cli("run", "--", "id", "-u", env=friend).out.strip() == str(os.geteuid())
    assert "1 user can run tasks as" in cluster.cli("status").out
    assert "is for a new team" in cluster.cli("invite", "user", "friend", "--users", "daemon").err

    remedy = "mesos-actor access set @friend --users mesos-team-friend"
    assert remedy in cluster.cli("status").out
    cluster.ok(*remedy.split()[1:])
    assert "can run tasks as" not in cluster.cli("status").out


def test_a_service_does_not_start_empty_beside_its_volume_in_a_lost_role(cluster: Cluster) -> None:
    ann = invite(cluster, "ann", "--users", ":agent")
    cluster.ok("access", "set", "@ann", "--roles", "ann,db")
    keys = 'shell = "echo x >>data/f; wc -l <data/f; exec sleep 999"\ncpus = 0.1\nvolume = { name = "data", size = 8 }'
    file = cluster.write_file("db.toml", f'name = "db"\n{keys}')
    assert cluster.cli("apply", "--wait", file, env=ann).status == 0
    until(lambda: cluster.cli("logs", "db", env=ann).out == "1\n", "the first line is written")
    cluster.ok("service", "remove", "db")
    until(lambda: cluster.cli("access", "set", "@ann", "--roles", "ann").status == 0, "the service has ended")

    assert cluster.cli("apply", file, env=ann).status == 0
    until(lambda: "its volume data is in the role 'db'" in cluster.cli("why", "db", env=ann).out, "`why` says so")
    assert [row["role"] for row in cluster.rows("volumes")] == ["db"]

    cluster.ok("access", "set", "@ann", "--roles", "ann,db")
    cluster.ok("service", "remove", "db")
    until(lambda: cluster.cli("service", "retry", "db").status != 0, "the service has ended")
    assert cluster.cli("apply", "--wait", file, env=ann).status == 0
    until(lambda: cluster.cli("logs", "db", env=ann).out == "2\n", "the first line is still there")


def test_a_guests_own_team_has_nobodys_role_and_yields_to_a_shared_team(cluster: Cluster) -> None:
    cluster.ok("access", "set", "@lab", "--members", "carol", "--roles", "lab", "--users", UNIX_USER)
    for name in ("lab", "Ann.Lee@example.org"):
        role = cluster.cli("access", "role", env=invite(cluster, name)).out.strip()
        assert re.fullmatch(r"(lab|ann_lee_exam)-[0-9a-f]{6}", role)

    ann = invite(cluster, "ann")
    assert cluster.cli("access", "role", env=ann).out.strip() == "ann"
    cluster.ok("team", "add", "lab", "ann")
    assert cluster.cli("access", "role", env=ann).out.strip() == "lab"
    rules = json.loads(cluster.cli("access", "show", "--json", env=ann).out)["rules"]
    assert [rule["name"] for rule in rules] == ["@lab", "@ann"]  # Slurm's commands go by this order
    cluster.ok("team", "remove", "ann")
    assert "[teams.ann]" not in cluster.ok("team", "show")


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
