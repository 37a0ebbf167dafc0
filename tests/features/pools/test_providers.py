"""What the providers ask of Slurm and EC2. scripts/checks/try-providers runs them against servers.

Slurm's commands fail here as the real ones do: with status 1 for every cause, and with the words that users have
reported (facebookincubator/submitit#1659, mlr-org/batchtools#199). The states are those of squeue(1).
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from mesos_actor.features.pools.shell.provider import ProviderError
from mesos_actor.protocol.errors import InvalidInput
from tests.features.pools.providers import EC2, provider


@pytest.mark.parametrize(
    ("keys", "text"),
    [
        ({"slurm": {}, "lifetime": "0s"}, "needs a time limit"),
        ({"slurm": {}, "resources": "cpus:1"}, "mem"),
        ({"slurm": {"options": ["-a1-9"]}}, "no long option"),
        ({"slurm": {"options": ["--arr=1-9"]}}, "decides on --arr"),
        ({"slurm": {}, "ec2": EC2}, "exactly one"),
        ({"ec2": EC2 | {"region": ""}}, "ec2.region"),
        ({"ec2": EC2 | {"version": "newest"}}, "ec2.version"),
        ({"ec2": EC2, "setup": "#" * 15_000}, "14 KiB"),
    ],
)
def test_a_file_that_cannot_work_is_refused(keys: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidInput, match=text):
        provider(**keys)


@pytest.mark.parametrize("ssh", ["", "ada@login"])
def test_slurm_gets_one_job_for_a_host_and_cancels_no_other(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, ssh: str
) -> None:
    jobs = ["1 R a@spot.c1", "2 S b@spot.c1", "3 CA c@spot.c1", "4 R a@spot.c2", "5 PD a@gpu.c1", "6 R my a@spot.c1"]
    programs = {
        "sbatch": 'echo "$SBATCH_ARRAY_INX$*|$(cat)" > $0.got',
        "scancel": 'echo "$*" >> $0.got',
        "squeue": "; ".join(f"echo {job}" for job in jobs),
        "ssh": '[ $3 = ada@login ] && env -i PATH="$PATH" sh -c "$4"',
    }
    for name, line in programs.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{line}\n")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    monkeypatch.setenv("SBATCH_ARRAY_INX", "1-9")
    slurm = provider(slurm={"ssh": ssh, "options": ["--constraint=a&b"]})

    slurm.launch("a", "script")
    slurm.terminate("a")
    slurm.terminate("c")

    assert slurm.list_hosts() == {"a", "b"}
    assert (tmp_path / "scancel.got").read_text() == "--quiet 1\n"
    assert (tmp_path / "sbatch.got").read_text() == (
        "--chdir=/ --output=/dev/null --cpus-per-task=2 --mem=1152M --gres=gpu:2 --constraint=a&b "
        "--job-name=a@spot.c1 --nodes=1 --ntasks=1 --time=2 --no-requeue|script\n"
    )


@pytest.mark.parametrize(
    ("option", "added"),
    [
        ("--gres=lscratch:100", ["--mem=1152M", "--gpus-per-node=2"]),
        ("--gres=lscratch:100,gpu:a100:2", ["--mem=1152M"]),
        ("--gres-flags=enforce-binding", ["--mem=1152M", "--gres=gpu:2"]),
        ("--gpus-per-task=2", ["--mem=1152M"]),
        ("--mem-bind=local", ["--mem=1152M", "--gres=gpu:2"]),
        ("--mem-per-cpu=1G", ["--gres=gpu:2"]),
    ],
)
def test_slurm_is_asked_for_all_that_the_pools_options_leave_open(tmp_path, monkeypatch, option, added) -> None:
    (tmp_path / "sbatch").write_text(f'#!/bin/sh\ncat >/dev/null; echo "$@" >{tmp_path}/got\n')
    (tmp_path / "sbatch").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    provider(slurm={"options": [option]}).launch("a", "script")

    words = (tmp_path / "got").read_text().split()
    assert words[3 : words.index(option)] == added


def ec2_client() -> Any:
    from mesos_actor.features.pools.shell.ec2 import make_client  # boto3 would slow every worker's collection

    return make_client(EC2["region"], "", "", 12)


@pytest.fixture
def stubber(monkeypatch: pytest.MonkeyPatch) -> Iterator[Any]:
    from botocore.stub import Stubber

    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "testing")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "testing")
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:9")
    with Stubber(ec2_client()) as stubber:
        yield stubber
        stubber.assert_no_pending_responses()


@pytest.mark.slow
def test_each_host_has_one_client_token(stubber: Any) -> None:
    requests = []
    stubber.client.meta.events.register("before-parameter-build.*.*", lambda params, **_: requests.append(params))
    for host in ("a", "a", "b"):
        stubber.add_response("run_instances", {"Instances": [{"InstanceId": f"i-{host}"}]})
        assert provider(ec2=EC2).launch(host, "script") == f"i-{host}"

    first, repeated, other = (request["ClientToken"] for request in requests)
    assert first == repeated != other
    assert len(first) <= 64
    assert {request["MaxCount"] for request in requests} == {1}


@pytest.mark.slow
@pytest.mark.parametrize(("template", "key"), [("lt-0abcd290751193123", "Id"), ("lt-workers", "Name")])
def test_a_templates_name_may_begin_like_an_id(stubber: Any, template: str, key: str) -> None:
    requests = []
    stubber.client.meta.events.register("before-parameter-build.*.*", lambda params, **_: requests.append(params))
    stubber.add_response("run_instances", {"Instances": [{"InstanceId": "i-a"}]})
    provider(ec2=EC2 | {"launch_template": template}).launch("a", "script")

    assert requests[-1]["LaunchTemplate"][f"LaunchTemplate{key}"] == template


def page(instance_id: str, **marks: str) -> dict[str, Any]:
    tags = [{"Key": f"mesos-actor:{name}", "Value": value} for name, value in marks.items()]
    return {"Reservations": [{"Instances": [{"InstanceId": instance_id, "Tags": tags}]}]}


@pytest.mark.slow
def test_only_an_instance_with_all_three_marks_is_terminated(stubber: Any) -> None:
    own = {"cluster": "c1", "pool": "spot", "host": "a"}
    for mark in own:
        stubber.add_response("describe_instances", page(f"i-{mark}", **own | {mark: "other"}) | {"NextToken": mark})
    stubber.add_response("describe_instances", page("i-own", **own))
    stubber.add_response("terminate_instances", {}, {"InstanceIds": ["i-own"]})
    assert provider(ec2=EC2).terminate("a") == "i-own"


@pytest.mark.parametrize("code", ["InsufficientInstanceCapacity", "InvalidLaunchTemplateName.NotFound", "AuthFailure"])
@pytest.mark.slow
def test_a_refusal_has_ec2s_words_and_wrong_credentials_are_read_again(stubber: Any, code: str) -> None:
    stubber.add_client_error("run_instances", code, "in its own words")
    with pytest.raises(ProviderError, match=f"{code}.*in its own words"):
        provider(ec2=EC2).launch("a", "script")
    assert (ec2_client() is not stubber.client) == (code == "AuthFailure")


THROTTLED = ("RequestLimitExceeded", 503)


@pytest.mark.parametrize(
    ("errors", "verdict"),
    [
        ([THROTTLED], "busy"),
        ([("InsufficientInstanceCapacity", 500)], "refused"),
        ([("VcpuLimitExceeded", 400)], "refused"),
        ([("InternalError", 500), THROTTLED], ""),
        ([("Unavailable", 503), ("VcpuLimitExceeded", 400)], ""),
    ],
)
@pytest.mark.slow
def test_ec2_has_refused_only_if_no_attempt_can_have_started_an_instance(
    stubber: Any, errors: list[tuple[str, int]], verdict: str
) -> None:
    for code, status in errors:
        stubber.add_client_error("run_instances", code, http_status_code=status)
    with pytest.raises(ProviderError) as raised:
        provider(ec2=EC2).launch("a", "script")
    assert raised.value.verdict == verdict


@pytest.mark.parametrize(("status", "verdict"), [(75, "busy"), (69, "refused"), (1, "")])
def test_a_command_says_no_and_not_now_by_its_exit_status(status: int, verdict: str) -> None:
    with pytest.raises(ProviderError) as raised:
        provider(commands={"launch": f"exit {status}", "terminate": "true"}).launch("spot-0-a", "script")
    assert raised.value.verdict == verdict


@pytest.mark.parametrize(
    ("words", "verdict"),
    [
        ("sbatch: error: Batch job submission failed: Resource temporarily unavailable", "busy"),
        ("sbatch: error: Batch job submission failed: Unable to contact slurm controller (connect failure)", "busy"),
        ("kex_exchange_identification: read: Connection reset by peer", "busy"),
        ("sbatch: error: Batch job submission failed: Socket timed out on send/recv operation", ""),
        ("sbatch: error: Batch job submission failed: Invalid partition name specified", "refused"),
        ("sbatch: error: Batch job submission failed: Job violates accounting/QOS policy (job submit limit", "refused"),
    ],
)
def test_sbatch_is_repeated_only_if_it_has_submitted_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: str, verdict: str
) -> None:
    (tmp_path / "sbatch").write_text(f"#!/bin/sh\necho '{words}' >&2; exit 1\n")
    (tmp_path / "sbatch").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    with pytest.raises(ProviderError) as raised:
        provider(slurm={}).launch("a", "script")
    assert raised.value.verdict == verdict
