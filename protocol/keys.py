"""Validation of invitations to join the cluster, and the principals of the keys that the registry holds.

An invitation is a key too. Its holder connects as `invited:ID`, and may only ask to register a key of its own.
"""

import hashlib
import re

from mesos_actor.protocol.ids import Principal
from mesos_actor.protocol.messages.registry import InvitationRecord, KeyRecord
from mesos_actor.protocol.ownership import (
    AGENT_PRINCIPAL,
    INVITED_PRINCIPAL,
    RETIRED_PRINCIPAL,
    TRUSTED,
    is_joined_agent,
)

MAX_USES = 100_000
"""The most keys that one invitation can admit."""
MAX_VALID_MS = 366 * 86_400_000
"""The longest lifetime of a key or secret that expires."""
PRINCIPAL_NAME = re.compile(r"\w[\w.@-]{0,199}", re.ASCII)
"""The pattern of a valid user name."""
PUBLIC_KEY = re.compile(r"[0-9a-zA-Z.\-:+=^!/*?&<>()\[\]{}@%$#]{40}")
"""The pattern of a public key, in Z85 (ZeroMQ's RFC 32)."""
SECRET_DIGEST = re.compile(r"[0-9a-f]{64}")
"""The pattern of an HTTP secret's digest: a SHA-256 in lower-case hexadecimal."""
PAGE_KINDS = ("link", "session")
"""The kinds of HTTP secrets that users make for themselves, to sign in to the web page. They last only while the user
has a key.
"""
LINK_VALID_MS = 5 * 60_000
"""The lifetime of a sign-in link for the web page."""
SESSION_VALID_MS = 12 * 3_600_000
"""The lifetime of a browser's session on the web page."""
SPENT_LINK = "This link has been used, or has expired. For a new link, run: mesos-actor page --link"
NAME_ADVICE = "use letters, digits and . _ @ -, and neither 'local' nor 'anonymous'"
"""The advice in the error for an invalid user name."""
ASK_FOR_ANOTHER = "ask an operator for a new invitation"
"""The advice in the errors for an invitation that cannot be used."""
UNKNOWN_INVITATION = (
    f"The cluster does not know this invitation: it was revoked, or expired long ago; {ASK_FOR_ANOTHER}"
)


def key_id(public: str) -> str:
    """Return the 16 hex digits that name a public key."""
    return hashlib.blake2b(public.encode(), digest_size=8).hexdigest()


def secret_digest(secret: str) -> str:
    """Return the hash of an HTTP secret, which is all that the registry keeps of it. With 256 random bits, that needs
    no salt and no slow hash.
    """
    return hashlib.sha256(secret.encode(errors="replace")).hexdigest()


def is_http_user(name: str) -> bool:
    """Whether an HTTP client can have this principal."""
    return PRINCIPAL_NAME.fullmatch(name) is not None and (name == "cluster" or name not in TRUSTED)


def lifetime_error(valid_ms: int) -> str | None:
    """Why no key or HTTP secret can expire after this time, or None. 0 stands for never."""
    if 0 <= valid_ms <= MAX_VALID_MS:
        return None
    return f"A key or secret that expires lasts at most {MAX_VALID_MS // 86_400_000} days; give a shorter time"


def principal_of(record: KeyRecord | InvitationRecord) -> Principal:
    """Return the principal that the holder of the record's key connects as."""
    if isinstance(record, InvitationRecord):
        return Principal(INVITED_PRINCIPAL + record.key_id)
    if record.retired_until_us:
        return Principal(RETIRED_PRINCIPAL + record.key_id)
    return Principal(record.user or f"{AGENT_PRINCIPAL}{record.hostname}/{record.key_id}")


def invitation_error(user: str, uses: int, valid_ms: int, key_valid_ms: int = 0) -> str | None:
    """Why there can be no such invitation, or None. An empty `user` stands for agents."""
    if user and (not PRINCIPAL_NAME.fullmatch(user) or user in TRUSTED):
        reserved = ", ".join(sorted(TRUSTED))
        return f"{user!r} cannot be a user's name; use letters, digits and . _ @ -, and none of {reserved}"
    if not 0 < uses <= MAX_USES:
        return f"uses: {uses} is not from 1 to {MAX_USES}"
    if not 0 < valid_ms <= MAX_VALID_MS:
        return f"An invitation lasts at most {MAX_VALID_MS // 86_400_000} days; give a shorter time"
    if key_valid_ms and not user:
        return "Only the keys of users can expire"
    return lifetime_error(key_valid_ms)


def redemption_error(invitation: InvitationRecord, now_us: int) -> str | None:
    """Why the invitation admits no further key, or None."""
    if invitation.used >= invitation.uses:
        often = "already" if invitation.uses == 1 else f"all {invitation.uses} times"
        return f"This invitation has been used {often}; {ASK_FOR_ANOTHER}"
    return f"This invitation has expired; {ASK_FOR_ANOTHER}" if now_us >= invitation.expires_us else None


def agent_key_id(principal: str) -> str:
    """Return the id of the key behind an agent that has joined by invitation; empty for any other principal."""
    return principal.rpartition("/")[2] if is_joined_agent(principal) else ""
