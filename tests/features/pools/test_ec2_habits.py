"""The EC2 provider, through boto3, against a server with EC2's rates, delays and pages."""

import threading
from collections.abc import Iterator

import pytest

from mesos_actor.features.pools.shell.provider import Provider, ProviderBusy
from tests.features.pools.fake_ec2 import BURST, KNOWN_AFTER_S, LISTED_AFTER_S, FakeEc2
from tests.features.pools.providers import EC2, provider

pytestmark = pytest.mark.slow


@pytest.fixture
def cloud(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeEc2]:
    monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "testing")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "testing")
    monkeypatch.setenv("no_proxy", "*")
    with FakeEc2() as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        yield server
        server.shutdown()


@pytest.fixture
def ec2(cloud: FakeEc2) -> Provider:
    return provider(ec2=EC2 | {"endpoint_url": cloud.url})


def test_hosts_are_launched_at_the_accounts_rate_and_listed_late_in_pages(cloud: FakeEc2, ec2: Provider) -> None:
    hosts = [f"h{number}" for number in range(BURST)]
    for host in hosts:
        ec2.launch(host, "script")
    with pytest.raises(ProviderBusy):
        ec2.launch("last", "script")

    cloud.now_s = 1
    ec2.launch("last", "script")
    assert ec2.list_hosts() == set()

    cloud.now_s += LISTED_AFTER_S
    assert ec2.terminate("h0")
    assert ec2.terminate("h1")  # which leaves the first page empty
    assert ec2.list_hosts() == {*hosts[2:], "last"}


def test_an_instance_is_started_once_and_ended_before_it_is_listed(cloud: FakeEc2, ec2: Provider) -> None:
    cloud.lost_answers = 1
    instance_id = ec2.launch("a", "script")
    assert ec2.terminate("a", instance_id) is None
    assert cloud.count_running() == 1

    cloud.now_s = KNOWN_AFTER_S
    assert ec2.terminate("a") is None
    assert ec2.terminate("a", instance_id) == instance_id
    assert cloud.count_running() == 0
