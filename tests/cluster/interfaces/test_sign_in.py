"""Getting in and being shut out, with the real programs: a browser behind nginx with TLS, and sshd with sudo."""

import contextlib
import os
import re
import subprocess
import sys
from http.client import HTTPConnection, IncompleteRead
from pathlib import Path

import pytest

from mesos_actor.runtime.local_processes import free_ports
from tests.cluster.interfaces.servers import example, is_listening, program, start_nginx
from tests.cluster.real_cluster import LIMIT_S, ROOT, Cluster, until


def status_at(server: str, secret: str) -> int:
    with contextlib.closing(HTTPConnection(server, timeout=LIMIT_S)) as connection:
        connection.request("GET", "/state", headers={"Authorization": f"Bearer {secret}"})
        return connection.getresponse().status


def test_a_link_signs_one_browser_in_behind_nginx_until_the_revocation(bare: Cluster, tmp_path: Path) -> None:
    api = pytest.importorskip("playwright.sync_api", reason="the extra `dev` has it")
    (port,) = free_ports(1)
    url = f"https://localhost:{port}"
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on", "MESOS_ACTOR_PAGE_URL": url})
    start_nginx(bare, port, "http", [bare.masters])
    as_alice = ("--key-dir", str(tmp_path / "alice"))
    bare.ok("join", bare.ok("invite", "user", "alice").split()[-1], *as_alice)
    bare.ok("service", "apply", bare.write_file("web.toml", 'name = "web"\ninstances = 0\nshell = "true"'), *as_alice)
    link, second_link = (bare.ok("page", "--link", *as_alice).strip() for _ in range(2))

    with (
        api.sync_playwright() as playwright,
        playwright.chromium.launch(executable_path=program("chromium")) as browser,
    ):
        page, other = (browser.new_page(ignore_https_errors=True) for _ in range(2))
        for tab in (page, other):
            tab.set_default_timeout(LIMIT_S * 1_000)

        page.goto(link)
        page.get_by_role("banner").get_by_text("alice").wait_for()
        assert "link" not in page.url
        page.reload()
        page.get_by_role("navigation").get_by_role("link", name="Jobs").click()
        page.get_by_role("link", name="web").first.click()
        page.get_by_role("button", name="Scale", exact=True).click()
        page.locator("#confirm input").fill("1")
        page.keyboard.press("Enter")
        page.get_by_text("web: 1 wanted").wait_for()

        other.goto(f"https://127.0.0.1:{port}/version")  # another origin
        with other.expect_response(f"{url}/page/session") as foreign:
            other.set_content(f'<form method="post" action="{url}/page/session"><button>Go</button></form>')
            other.get_by_role("button").click()
        assert foreign.value.status == 403

        other.goto(link)
        other.get_by_text("This link has been used").first.wait_for()
        other.evaluate("link => { location.href = link }", second_link)
        other.get_by_role("banner").get_by_text("alice").wait_for()

        assert bare.spawn_cli("keys", "revoke", "alice").ended().status == 0  # Playwright has this thread's event loop
        for tab in (page, other):
            tab.get_by_text("your session has ended").first.wait_for()

    assert link.partition("=")[2] not in (bare.directory / "access.log").read_text() + bare.logs()


def test_a_secret_works_everywhere_until_it_is_revoked(bare: Cluster) -> None:
    bare.start_master(env={"MESOS_ACTOR_HTTP": "on"})
    bare.start_agent("h1", "--http", "on", "--agent-http-port", "0")
    servers = (bare.masters, bare.ready("h1")["agent_http"])
    secret = bare.ok("init", "--http", "robot").strip()
    until(lambda: all(status_at(server, secret) == 200 for server in servers), "both admit the secret")
    until(lambda: re.search(r"http +robot +made", bare.ok("keys", "list")), "the registry has the secret")

    with contextlib.closing(HTTPConnection(bare.masters, timeout=LIMIT_S)) as connection:
        connection.request("GET", "/page/stream?view=overview", headers={"Authorization": f"Bearer {secret}"})
        stream = connection.getresponse()
        bare.ok("keys", "revoke", "robot")
        with pytest.raises((IncompleteRead, ConnectionError)):
            until(lambda: not stream.read1(), "the stream ends")
    until(lambda: all(status_at(server, secret) == 401 for server in servers), "both refuse the secret")


LOGIN_HOST = """
mount -t tmpfs -o mode=755 none /run
mkdir /run/sshd /run/etc
cp -a /etc/. /run/etc
mount --bind /run/etc /etc
mount -t tmpfs -o mode=755 none /usr/local/sbin
install ssh-sign-in mesos-actor /usr/local/sbin
install -m 440 sudoers /etc/sudoers.d/mesos-actor
install -m 644 id.pub /etc/everybodys-key
for name in signer outsider; do useradd -l -M -d / -p '*' $name; done
exec "$0" -De -f /dev/null -h "$PWD/id" -o "ListenAddress=127.0.0.1:$1" -o AuthorizedKeysFile=/etc/everybodys-key
"""
"""Runs in a mount namespace, so that this host's accounts stay as they are."""


@pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
def test_a_member_signs_in_by_ssh_for_as_long_as_the_account_exists(bare: Cluster, tmp_path: Path) -> None:
    program("sudo")
    (port,) = free_ports(1)
    bare.start_master()
    bare.ok("access", "set", "@ads", "--members", "signer", "--roles", "ads", "--users", "nobody")

    script = (ROOT / "deploy/ssh-sign-in").read_text().replace("/etc/mesos-actor/keys", str(bare.key_dir))
    bare.write_file("ssh-sign-in", script.replace("10.0.0.1,10.0.0.2,10.0.0.3", bare.masters))
    bare.write_file("mesos-actor", f'#!/bin/sh\nMESOS_ACTOR_NO_RESIDENT=1 exec {sys.executable} -m mesos_actor "$@"')
    bare.write_file("sudoers", example("operate/keys.md", "text"))
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", bare.directory / "id"], check=True)
    host = ["unshare", "-m", f"--wd={bare.directory}", "sh", "-ec", LOGIN_HOST, program("sshd"), str(port)]
    sshd = bare.spawn_program("sshd", host, None)
    until(lambda: is_listening(port), "sshd listens")

    def ssh(user: str, command: str = "sudo ssh-sign-in") -> subprocess.CompletedProcess[str]:
        options = f"-F none -i id -p {port} -oBatchMode=yes -oStrictHostKeyChecking=no -oUserKnownHostsFile=known"
        line = ["ssh", *options.split(), f"{user}@127.0.0.1", command]
        return subprocess.run(line, cwd=bare.directory, capture_output=True, text=True, check=False, timeout=LIMIT_S)

    def on_host(*command: str) -> None:
        subprocess.run(["nsenter", "-m", "-t", str(sshd.pid), *command], check=True)

    assert "outsider is in no team" in ssh("outsider").stderr
    for command in ("SUDO_USER=signer sudo ssh-sign-in", "sudo SUDO_USER=signer ssh-sign-in"):
        assert not ssh("outsider", command).stdout

    as_signer = ("--key-dir", str(tmp_path / "signer"))
    bare.ok("join", ssh("signer").stdout.strip(), *as_signer)
    assert re.search(r"signer +until", bare.ok("keys", "list", *as_signer))

    on_host("sed", "-i", "s/=7d/=1s/", "/usr/local/sbin/ssh-sign-in")
    bare.ok("join", ssh("signer").stdout.strip(), *as_signer)
    on_host("sed", "-i", "/^signer:/d", "/etc/passwd")
    until(lambda: "expired" in bare.ok("keys", "list"), "the key expires")
    assert "has expired" in bare.cli("status", *as_signer).err
    assert "Permission denied" in ssh("signer").stderr
