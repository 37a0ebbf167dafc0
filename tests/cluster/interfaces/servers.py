"""Starts other projects' servers as the guides configure them."""

import os
import re
import shutil
import socket
import subprocess

import pytest

from tests.cluster.real_cluster import ROOT, Cluster, until


def program(name: str) -> str:
    found = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    return found or pytest.skip(f"needs {name}, which scripts/test --all installs")


def example(page: str, language: str) -> str:
    (block,) = re.findall(rf"```{language}\n(.*?)```", (ROOT / "docs" / page).read_text(), re.DOTALL)
    return str(block)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def start_nginx(cluster: Cluster, port: int, scheme: str, masters: list[str]) -> None:
    top = cluster.directory
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -keyout cluster.key -out cluster.crt"
    subprocess.run(request.split(), cwd=top, check=True, capture_output=True)

    server = example("work/page.md", "nginx").replace("443", f"127.0.0.1:{port}")
    server = server.replace("https://", f"{scheme}://").replace("/etc/nginx", str(top))
    server = re.sub(r"(server [\d.]+:5050;\s*)+", "".join(f"server {master};" for master in masters), server)
    paths = "".join(f"{kind}_temp_path {top}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = f"daemon off; master_process off; pid {top}/nginx.pid; events {{}}"
    file = cluster.write_file("nginx.conf", f"{main} http {{ access_log {top}/access.log; {paths} {server} }}")
    cluster.spawn_program("nginx", [program("nginx"), "-e", "stderr", "-c", file], None)
    until(lambda: is_listening(port), "nginx listens")
