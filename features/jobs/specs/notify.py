"""The job key `notify`: the addresses that get mail when a job ends or has a problem."""

import re

from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.resources.text import shown

NOTIFY_LABEL = "mesos-actor/notify"
"""The label of a framework that holds the addresses."""
NOTIFY_QUERY = "notify"
"""The query that shows whether the cluster can send mail. Only a leader with a mail program has this query."""
MAX_RECIPIENTS = 10
"""The most addresses in `notify`."""
_ADDRESS = r"\w[\w.+=-]{0,63}(@\w[\w.-]{0,252})?"
"""The pattern of a valid address. Mail programs take other words for options, files or commands."""


def are_addresses(text: str) -> bool:
    """Whether a list with commas may be given to the mail program."""
    addresses = text.split(",")
    return len(addresses) <= MAX_RECIPIENTS and all(re.fullmatch(_ADDRESS, address, re.ASCII) for address in addresses)


def without_blanks(text: str) -> str:
    """Return a list that a user has written as the cluster stores it, without blanks around its commas."""
    return ",".join(address.strip() for address in text.split(","))


def check_notify(text: str) -> None:
    """Raise InvalidInput unless the text is empty, or a list of addresses."""
    if text and not are_addresses(text):
        raise InvalidInput(
            f"notify: {shown(text)} is not a list of up to {MAX_RECIPIENTS} addresses; write ann@example.org,bob"
        )


def notify_labels(text: str) -> dict[str, str]:
    """Return the labels of a job with this value of `notify`."""
    return {NOTIFY_LABEL: text} if text else {}
