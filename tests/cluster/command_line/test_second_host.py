"""The three commands for a second host work as the README and the tutorial print them: in terminals, without root."""

import re
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.separate_hosts import Host, Network, wait_until, why_impossible

ROOT = Path(__file__).resolve().parents[3]
# The capability only lets `nobody` read a checkout and a Python in root's home.
AS_NOBODY = (
    *("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"),
    *("--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search"),
)
LOG_LINE = re.compile(r"\d\d:\d\d:\d\d\.\d+ ")


@pytest.fixture
def network() -> Iterator[Network]:
    if why := why_impossible():
        pytest.skip(why)
    with Network() as made:
        for number, name in enumerate(("first", "second"), 1):
            subprocess.run(("chown", "-R", "65534:65534", made.add(name, number).disk), check=True)
        yield made
        for host in made.hosts.values():
            print(f"-- {host.name}\n{host.log.read_text()}")


def type_line(host: Host, line: str) -> str:
    return host.run(*AS_NOBODY, "sh", "-c", line, limit_s=120)


def start_in_terminal(host: Host, line: str, awaited: str = "connected:") -> str:
    """Return what the terminal shows once it has the `awaited` text."""
    host.log.write_text("")
    host.spawn(*AS_NOBODY, "script", "-qfec", line, "/dev/null")
    wait_until(lambda: awaited in host.log.read_text(), f"{line} prints {awaited}")
    return host.log.read_text()


def press_ctrl_c(host: Host) -> None:
    host.run("pkill", "-INT", "--oldest", "--full", "apps.daemon [{]")
    wait_until(lambda: host.attempt("pgrep", "--runstates", "R,S,D", "-x", "script").returncode, "start has ended")


def documented_commands(page: str) -> list[str]:
    (block,) = re.findall(r"```console\n(first\$ .*?)```", (ROOT / page).read_text(), re.DOTALL)
    return re.findall(r"^\w+\$ +(.*?) *(?:#.*)?$", block, re.MULTILINE)


def test_a_one_host_cluster_is_opened_with_its_jobs_and_gets_a_second_host(network: Network) -> None:
    first, second = network.hosts.values()
    start, invite, join = documented_commands("README.md")
    assert documented_commands("docs/start/tutorial.md") == [start, invite, join]
    start = start.replace("10.0.0.1", first.ip)

    start_in_terminal(first, "mesos-actor start")
    first.write("web.toml", 'name = "web"\nshell = "exec sleep 999"\ncpus = 0.1\n')
    type_line(first, "mesos-actor apply web.toml --wait")
    process = first.run("pgrep", "-x", "sleep")
    assert start in type_line(first, f"{invite} 2>&1")

    press_ctrl_c(first)
    assert invite in start_in_terminal(first, start)
    printed = type_line(first, invite).strip()
    assert printed.startswith(join.removesuffix("…"))
    start_in_terminal(second, printed)

    submit, wait = re.findall(r"^\$ (.* where .*)", (ROOT / "README.md").read_text(), re.MULTILINE)
    type_line(first, submit)
    assert sorted(type_line(first, wait).splitlines()[-2:]) == ["first", "second"]
    assert first.run("pgrep", "-x", "sleep") == process
    assert not LOG_LINE.search(first.log.read_text() + second.log.read_text())

    press_ctrl_c(first)
    start_in_terminal(first, "mesos-actor start", awaited=f"--advertise {first.ip}")

    stopped = type_line(first, "mesos-actor stop")
    assert stopped.startswith("stopped a cluster's first host") and "tasks on other hosts keep running" in stopped


@pytest.mark.parametrize("option", ["--advertise 10.77.0.1", "--bind 0.0.0.0", "--bind 10.77.0.1"])
def test_a_new_cluster_works_at_the_address_that_it_prints(network: Network, option: str) -> None:
    first = network.hosts["first"]

    shown = start_in_terminal(first, f"mesos-actor start {option} --log-level info", awaited="to end it")

    assert f"ready: a cluster at {first.ip}:5050" in shown
    wait_until(lambda: LOG_LINE.search(first.log.read_text()), "the flag brings log lines")
    network.variables["MESOS_ACTOR_MASTERS"] = first.ip
    type_line(first, "mesos-actor submit --name try -- true && mesos-actor wait try")


def test_an_address_that_leads_nowhere_is_reported(network: Network) -> None:
    start_in_terminal(network.hosts["first"], "mesos-actor start --advertise 10.77.0.9", "cannot reach itself")


def test_an_address_alone_does_not_open_a_cluster_without_keys(network: Network) -> None:
    first = network.hosts["first"]

    with pytest.raises(ChildProcessError, match="leave out --insecure"):
        type_line(first, f"mesos-actor start --insecure --advertise {first.ip}")
