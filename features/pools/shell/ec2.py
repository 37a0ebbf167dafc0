"""The provider that starts EC2 instances from a launch template. It needs the extra `ec2`."""

import functools
import hashlib
import re
import threading
from collections.abc import Callable, Mapping
from http import HTTPStatus
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import (
    BotoCoreError,
    ClientError,
    ConnectTimeoutError,
    EndpointConnectionError,
    NoCredentialsError,
)

from mesos_actor.features.pools.shell.provider import PoolFacts, ProviderBusy, ProviderError, ProviderRefused
from mesos_actor.features.pools.spec import Ec2Table

CLUSTER_TAG = "mesos-actor:cluster"
"""The EC2 tag that holds the cluster's id."""
POOL_TAG = "mesos-actor:pool"
"""The EC2 tag that holds the pool's name."""
HOST_TAG = "mesos-actor:host"
"""The EC2 tag that holds the host's name."""
TEMPLATE_ID = re.compile(r"lt-[0-9a-f]{8,17}")
"""The id of a launch template. A template's name may begin like one."""
LIVE_STATES = ["pending", "running", "stopping", "stopped"]
"""The states of an EC2 instance that runs or could run again."""
CREDENTIAL_ERRORS = ("AuthFailure", "ExpiredToken", "InvalidClientTokenId", "RequestExpired", "SignatureDoesNotMatch")
"""The EC2 error codes after which the credentials are read again."""
THROTTLING_ERRORS = ("RequestLimitExceeded", "RequestResourceCountExceeded", "Throttling", "ThrottlingException")
"""The EC2 error codes for a call above the account's rate."""
UNKNOWN_INSTANCE = "InvalidInstanceID.NotFound"
"""The EC2 error code for an instance that is long gone, or so new that its id has not spread yet."""
ATTEMPTS = 2
"""The most attempts of one call to the EC2 API whose outcome is unknown."""
PAGE_SIZE = 100
"""The EC2 instances in one page of a listing. Parsing a page holds the interpreter's lock, which the master
needs too.
"""
MAX_CLIENTS = 16
"""The most EC2 clients that are cached."""

_making_client = threading.Lock()


@functools.lru_cache(MAX_CLIENTS)
def make_client(region: str, profile: str, endpoint_url: str, timeout_s: int) -> Any:
    """Return a client that the threads share, because making one reads megabytes of API descriptions."""
    config = Config(
        connect_timeout=timeout_s,
        read_timeout=timeout_s,
        # With boto3's own retries, a refusal would not prove that no earlier attempt has started an instance.
        retries={"mode": "standard", "total_max_attempts": 1},
    )
    session = boto3.Session(profile_name=profile or None, region_name=region)
    return session.client("ec2", endpoint_url=endpoint_url or None, config=config)


class Ec2Provider:
    """A `Provider` whose hosts are EC2 instances. The call that creates an instance also tags it, so there is none
    without its marks.
    """

    def __init__(self, table: Ec2Table, facts: PoolFacts) -> None:
        self._table = table
        self._facts = facts
        self._marks = {CLUSTER_TAG: facts.cluster_id, POOL_TAG: facts.pool}

    def launch(self, host: str, script: str) -> str:
        template = self._table.launch_template
        key = "LaunchTemplateId" if TEMPLATE_ID.fullmatch(template) else "LaunchTemplateName"
        tags = [{"Key": name, "Value": value} for name, value in (self._marks | {HOST_TAG: host, "Name": host}).items()]
        reservation = self._call(
            lambda client: client.run_instances(
                LaunchTemplate={key: template, "Version": str(self._table.version)},
                MinCount=1,
                MaxCount=1,
                # EC2 starts one instance for a token, however often the request is repeated.
                ClientToken=hashlib.sha256(f"{self._facts.cluster_id} {host}".encode()).hexdigest(),
                UserData=script,
                TagSpecifications=[{"ResourceType": "instance", "Tags": tags}],
            )
        )
        return str(reservation["Instances"][0]["InstanceId"])

    def list_hosts(self) -> set[str]:
        return set(self._find_instances(self._marks).values())

    def terminate(self, host: str, instance_id: str = "") -> str | None:
        instance_ids = [instance_id] if instance_id else list(self._find_instances(self._marks | {HOST_TAG: host}))

        def end(client: Any) -> bool:
            try:
                client.terminate_instances(InstanceIds=instance_ids)
            except ClientError as error:
                if error.response["Error"].get("Code") != UNKNOWN_INSTANCE:
                    raise
                return False
            return True

        return instance_ids[0] if instance_ids and self._call(end) else None

    def _find_instances(self, marks: Mapping[str, str]) -> dict[str, str]:
        """Return the host of each instance with these tags, by the instance's id."""
        filters = [{"Name": f"tag:{name}", "Values": [value]} for name, value in marks.items()]
        filters.append({"Name": "instance-state-name", "Values": LIVE_STATES})

        def describe(client: Any) -> list[Any]:
            paginator = client.get_paginator("describe_instances")
            pages = paginator.paginate(Filters=filters, PaginationConfig={"PageSize": PAGE_SIZE})
            return list(pages.search("Reservations[].Instances[]"))

        found = {}
        for instance in self._call(describe):
            # An imitation of EC2 that ignores a filter must not make us end the instances of others.
            tags = {tag["Key"]: tag["Value"] for tag in instance.get("Tags", ())}
            if HOST_TAG in tags and marks.items() <= tags.items():
                found[instance["InstanceId"]] = tags[HOST_TAG]
        return found

    def _call(self, request: Callable[[Any], Any]) -> Any:
        """Return the result of a request that is safe to repeat. Raises ProviderError."""
        try:
            return self._attempt(request)
        except ProviderError as error:
            if error.verdict:
                raise

        try:
            return self._attempt(request)
        except ProviderError as error:
            raise ProviderError(str(error)) from None  # no refusal: the first attempt may have had its effect

    def _attempt(self, request: Callable[[Any], Any]) -> Any:
        """Pass the client to `request`. After an error, the credentials are read again if they may be the cause."""
        table = self._table
        timeout_s = max(1, round(self._facts.timeout_s / (2 * ATTEMPTS + 1)))  # each attempt connects and reads
        try:
            with _making_client:
                client = make_client(table.region, table.profile, table.endpoint_url, timeout_s)
            return request(client)
        except (BotoCoreError, ClientError) as error:
            if isinstance(error, BotoCoreError) or error.response["Error"].get("Code") in CREDENTIAL_ERRORS:
                make_client.cache_clear()
            raise _classify(error)(str(error)) from None


def _classify(error: BotoCoreError | ClientError) -> type[ProviderError]:
    if isinstance(error, EndpointConnectionError | ConnectTimeoutError):  # nothing was sent
        return ProviderBusy
    if isinstance(error, BotoCoreError):
        return ProviderRefused if isinstance(error, NoCredentialsError) else ProviderError

    code = error.response["Error"].get("Code", "")
    status = error.response["ResponseMetadata"]["HTTPStatusCode"]
    if code in THROTTLING_ERRORS or status == HTTPStatus.TOO_MANY_REQUESTS:
        return ProviderBusy
    # A lack of capacity is the one definite answer among EC2's server errors. A token's mismatch proves an instance.
    is_definite = status < HTTPStatus.INTERNAL_SERVER_ERROR or code.startswith("Insufficient")
    return ProviderRefused if is_definite and code != "IdempotentParameterMismatch" else ProviderError
