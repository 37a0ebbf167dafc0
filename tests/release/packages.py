"""Installs the wheel, the sdist and the last commit by pipx and by uv, and uses each far from the checkout.

python -m tests.release.packages
"""

import http.cookiejar
import sys
import tempfile
import urllib.parse
import urllib.request
import zipfile
from pathlib import Path

from mesos_actor import __version__
from mesos_actor.runtime.local_processes import ClusterProcesses, LocalProcess, free_ports
from tests.cluster.real_cluster import until
from tests.release.building import ROOT, UV, build, output_of

STATIC = ROOT / "features/page/shell/static"


def check_contents(wheel: Path) -> None:
    """The wheel has every file of the product, and nothing else."""
    links = [path.name for path in (ROOT / "mesos_actor").iterdir() if path.is_symlink()]
    tracked = {
        name.removeprefix("mesos_actor/") for name in output_of("git", "ls-files", "mesos_actor", *links).split()
    }
    with zipfile.ZipFile(wheel) as archive:
        packed = {name.removeprefix("mesos_actor/") for name in archive.namelist() if ".dist-info/" not in name}
    assert not (differing := packed ^ (tracked - set(links))), f"only in the wheel, or only in git: {sorted(differing)}"


def check_page(address: str) -> int:
    """Fetch the page's files as a browser would, and return their number."""
    browser = urllib.request.build_opener(
        urllib.request.ProxyHandler({}), urllib.request.HTTPCookieProcessor(http.cookiejar.CookieJar())
    )
    assert browser.open(address).read() == (STATIC / "index.html").read_bytes()
    files = [path for path in STATIC.rglob("*") if path.suffix in (".js", ".css", ".svg")]
    for path in files:
        served = browser.open(urllib.parse.urljoin(address, str(path.relative_to(STATIC)))).read()
        if path.name == "chosen_cluster.js":  # `page` writes its options into this one, and has none here
            assert served == b'export const VARIABLES = "";\n', served
        else:
            assert served == path.read_bytes(), path
    return len(files)


def use(program: str, directory: Path) -> int:
    """Start a cluster, run a command and a batch, and open the page. Returns the number of the page's files."""
    cluster, port = ClusterProcesses(directory), free_ports(1)[0]
    env = cluster.environment() | {"PYTHONPATH": ""}
    client_env = env | {"MESOS_ACTOR_MASTERS": f"127.0.0.1:{port}"}

    def ask(*arguments: str) -> str:
        return output_of("timeout", "120", program, *arguments, cwd=directory, env=client_env)

    try:
        assert ask("--version") == f"mesos-actor {__version__}\n"
        ask("init")
        options = ["--port", str(port), "--isolation", "process", "--work-dir", "work", "--ready-file", "start.ready"]
        start = LocalProcess("start", directory, [program, "start", *options], env)
        start.start()
        start.wait_ready()
        assert ask("run", "--", "echo", "hello") == "hello\n"
        ask("wait", ask("submit", "--", "true").strip())
        page = LocalProcess("page", directory, [program, "page", "--port", "0"], client_env, apart=True)
        page.start()
        return check_page(until(lambda: page.output.read_text().strip(), "the page's address"))
    finally:
        cluster.end()


def main(top: Path) -> None:
    sdist, wheel = build(top / "dist")
    check_contents(wheel)
    output_of(*UV, "pip", "install", "--python", sys.executable, "--target", top / "pipx", "pipx")
    for kind, package in (("wheel", wheel), ("sdist", sdist), ("git", f"git+{ROOT.as_uri()}")):
        for tool in ("uv", "pipx"):
            place = top / f"{kind}-{tool}"
            tools, programs = str(place / "tools"), str(place / "bin")
            if tool == "pipx":
                command = [sys.executable, "-m", "pipx", "install", "--quiet"]
                env = {"PYTHONPATH": str(top / "pipx"), "PIPX_HOME": tools, "PIPX_BIN_DIR": programs}
                env |= {"PIPX_MAN_DIR": str(place / "man"), "PIPX_DEFAULT_BACKEND": "pip"}
            else:
                command, env = [*UV, "tool", "install"], {"UV_TOOL_DIR": tools, "UV_TOOL_BIN_DIR": programs}
            output_of(*command, "--python", sys.executable, package, cwd=top, env=env)
            count = use(f"{programs}/mesos-actor", place / "cluster")
            print(f"{kind} by {tool}: a cluster ran a command and a batch, and served {count} files of the page")
    print(f"All six installations of {__version__} work.")


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
