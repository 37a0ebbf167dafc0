"""The rules by which the registry applies the commands for invitations, keys and HTTP secrets."""

from msgspec.structs import replace

from mesos_actor.protocol.ids import FrameworkId
from mesos_actor.protocol.keys import PAGE_KINDS, PUBLIC_KEY, SPENT_LINK, UNKNOWN_INVITATION, key_id, redemption_error
from mesos_actor.protocol.messages.access import HttpSecret
from mesos_actor.protocol.messages.registry import (
    AddHttpSecrets,
    AddInvitation,
    AddJobKey,
    AnyClusterRecord,
    BanKey,
    BannedKeyRecord,
    ClusterRecord,
    ExpireKeys,
    HttpSecretRecord,
    InvitationRecord,
    KeyRecord,
    RedeemInvitation,
    RemoveKeys,
    SecretFilesRecord,
)
from mesos_actor.protocol.ownership import JOB_PRINCIPAL
from mesos_actor.raft.rules.registry_records import Applied, NotApplied, RegistryState

MAX_JOB_KEYS = 2_000
"""The limit on the keys that are issued to jobs as their credentials."""
MAX_INVITATIONS = 1_000
"""The most invitations in the registry. At the limit, a spent one is forgotten."""
MAX_USER_KEYS = 10_000
"""The most users' keys in the registry. Every agent holds them all."""
MAX_HTTP_SECRETS = 10_000
"""The most HTTP secrets in the registry. Every gateway holds them all."""
MAX_SESSIONS = 10
"""The most sessions that one user has on the web page, and likewise the most sign-in links. A further one replaces the
oldest.
"""
MAX_EXPIRING_KEYS = 100
"""The most expiring keys of one user. Whoever can sign in without an operator must not fill the registry."""


# -- invitations and keys -------------------------------------------------------------------------------------------


def add_invitation(state: RegistryState, _cluster: ClusterRecord, command: AddInvitation) -> Applied | NotApplied:
    """Add an invitation to the registry, or refuse and change nothing."""
    name = key_id(command.public)
    if name in state.invitations:
        return Applied((state.invitations[name],))
    record = InvitationRecord(
        name,
        command.public,
        command.user,
        command.uses,
        command.expires_us,
        command.invited_by,
        key_valid_ms=command.key_valid_ms,
    )
    if refusal := _new_key_refusal(state, record):
        return refusal
    forgotten = []
    if len(state.invitations) >= MAX_INVITATIONS:
        spent = (
            invitation for invitation in state.invitations.values() if redemption_error(invitation, command.now_us)
        )
        if not (forgotten := sorted(spent, key=lambda invitation: (invitation.expires_us, invitation.key_id))[:1]):
            return NotApplied("invalid", f"{MAX_INVITATIONS} invitations are open; revoke some, or use --uses")
    state.put(record)
    return Applied((record,), (*map(state.drop, forgotten), *state.make_space()))


def _is_in_use(state: RegistryState, name: str) -> bool:
    return any(name in state.tables[kind] for kind in (KeyRecord, InvitationRecord, HttpSecretRecord, BannedKeyRecord))


def _new_key_refusal(state: RegistryState, record: KeyRecord | InvitationRecord) -> NotApplied | None:
    if not PUBLIC_KEY.fullmatch(record.public) or _is_in_use(state, record.key_id):
        return NotApplied("invalid", "This public key is invalid or already in use; make a new key")
    return NotApplied("full", problem) if (problem := state.space_error(record)) else None


def redeem(state: RegistryState, _cluster: ClusterRecord, command: RedeemInvitation) -> Applied | NotApplied:
    """Redeem an invitation for a key, or refuse and change nothing."""
    invitation = state.invitations.get(command.invitation_id)
    name = key_id(command.public)
    if invitation is None:
        return NotApplied("invalid", UNKNOWN_INVITATION)
    known = state.keys.get(name)
    if known is not None and known.invitation_id == invitation.key_id and not known.retired_until_us:
        return Applied((known, invitation))
    if problem := redemption_error(invitation, command.now_us):
        return NotApplied("invalid", problem)
    user = invitation.user
    invited_by = invitation.invited_by
    key = KeyRecord(name, command.public, user, command.hostname, invitation.key_id, invited_by, command.now_us)
    if invitation.key_valid_ms:
        key = replace(key, expires_us=command.now_us + invitation.key_valid_ms * 1_000)
    if refusal := _new_key_refusal(state, key):
        return refusal
    joined = (key for key in state.keys.values() if not (key.framework_id or key.retired_until_us))
    most = MAX_USER_KEYS if user else state.max_agents
    if len(state.keys) >= most and sum(bool(key.user) == bool(user) for key in joined) >= most:
        return NotApplied(
            "full", f"The registry holds {most} such keys, which is its limit; ask an operator to revoke unused keys"
        )
    if problem := _expiring_keys_error(state, key):
        return NotApplied("invalid", problem)
    renewed = _drop_expired_keys(state, user)
    records = key, replace(invitation, used=invitation.used + 1)
    for record in records:
        state.put(record)
    return Applied(records, (*renewed, *state.make_space()))


def add_job_key(state: RegistryState, _cluster: ClusterRecord, command: AddJobKey) -> Applied | NotApplied:
    """Add a job's key to the registry, or refuse and change nothing."""
    framework = state.frameworks.get(command.framework_id)
    if framework is None or framework.removed:
        return NotApplied("invalid", f"Framework {command.framework_id} has ended")
    owner = framework.info.principal
    name = key_id(command.public)
    key = KeyRecord(name, command.public, JOB_PRINCIPAL + owner, "", "", owner, command.now_us, command.framework_id)
    owners = [key.invited_by for key in state.keys.values() if key.framework_id]
    if state.access.is_full_for(owner, len(owners), MAX_JOB_KEYS, owners):
        return NotApplied("full", f"{len(owners)} jobs have credentials; wait until some have ended")
    if refusal := _new_key_refusal(state, key):
        return refusal
    state.put(key)
    return Applied((key,), state.make_space())


def remove_keys(state: RegistryState, _cluster: ClusterRecord, command: RemoveKeys) -> Applied | NotApplied:
    """Remove keys from the registry, or refuse and change nothing."""
    name = command.name
    records: list[KeyRecord | InvitationRecord | HttpSecretRecord] = [*state.keys.values(), *state.invitations.values()]
    records += state.http_secrets.values()
    found = [record for record in records if record.key_id == name]
    if name in state.keys:
        found += _page_secrets_of(state, state.keys[name].user)
    if not found:
        of_user = [record for record in records if name and record.user == name]
        in_use = (key for key in state.keys.values() if not key.retired_until_us)
        of_hosts = [key for key in in_use if not key.user and key.hostname == name and not command.spares_hosts]
        # Her open invitations would let her back in, under another name.
        made = [
            invitation for invitation in state.invitations.values() if invitation.invited_by == name != invitation.user
        ]
        if (count := len(of_hosts) + bool(of_user or made)) != 1:
            problem = f"{count} users and agents have" if count else "No key or invitation has"
            return NotApplied("invalid", f"{problem} the name {name!r}; give an ID from: mesos-actor keys list")
        found = [*of_user, *made, *of_hosts]
        if of_user:
            found += (key for key in state.keys.values() if key.user == JOB_PRINCIPAL + name)

    spent = []
    removed = []
    for record in found:
        # A job's revoked key stays as an expired one until the job ends, so it is never issued again.
        if isinstance(record, KeyRecord) and _has_live_job(state, record):
            spent.append(replace(record, is_expired=True))
            state.put(spent[-1])
        else:
            removed.append(state.drop(record))
    return Applied(tuple(spent), tuple(sorted(removed)))


def _has_live_job(state: RegistryState, key: KeyRecord) -> bool:
    framework = state.frameworks.get(FrameworkId(key.framework_id))
    return framework is not None and not framework.removed


def ban_key(state: RegistryState, _cluster: ClusterRecord, command: BanKey) -> Applied:
    """Record the ban of a key. Even a full registry takes it, since each ban needs a file that an operator
    has written.
    """
    name = key_id(command.public)
    ended: list[AnyClusterRecord] = [*_page_secrets_of(state, command.user)]
    if same := state.keys.get(name) or state.invitations.get(name):
        ended.append(same)
    removed = tuple(sorted(map(state.drop, ended)))

    record = BannedKeyRecord(name, command.public)
    state.put(record)
    return Applied((record,), removed)


# -- HTTP secrets ------------------------------------------------------------------------------------------------------


def add_http_secrets(state: RegistryState, _cluster: ClusterRecord, command: AddHttpSecrets) -> Applied | NotApplied:
    """Add HTTP secrets to the registry, or refuse and change nothing."""
    new = command.new
    if new is not None and (refusal := _refusal(state, new, command.link)):
        return refusal

    added: list[AnyClusterRecord] = [] if state.tables[SecretFilesRecord] else [SecretFilesRecord()]
    for record in added:
        state.put(record)
    if new is None:
        return Applied(tuple(added), state.make_space())

    ended = _replaced_by(state, new)
    if command.link:
        ended.append(state.http_secrets[key_id(command.link)])
    removed = [state.drop(record) for record in ended]
    state.put(new)
    return Applied((*added, new), (*removed, *state.make_space()))


def _refusal(state: RegistryState, new: HttpSecretRecord, link: str) -> NotApplied | None:
    if link and not _is_open_link(state.http_secrets.get(key_id(link)), link, new):
        return NotApplied("invalid", SPENT_LINK)
    if _is_in_use(state, new.key_id):
        return NotApplied("invalid", "This secret is in use; make a new one")
    if len(state.http_secrets) >= MAX_HTTP_SECRETS and not (link or _replaced_by(state, new)):
        return NotApplied(
            "full", f"The registry holds {MAX_HTTP_SECRETS} HTTP secrets; ask an operator to revoke unused secrets"
        )
    return NotApplied("full", problem) if (problem := state.space_error(new)) else None


def _is_open_link(link: HttpSecretRecord | None, digest: str, session: HttpSecretRecord) -> bool:
    """Whether `link` has this digest, and can still be exchanged for `session`."""
    if link is None or link.secret != HttpSecret(digest, session.secret.user, "link"):
        return False
    return session.since_us < link.expires_us


def _replaced_by(state: RegistryState, new: HttpSecretRecord) -> list[HttpSecretRecord]:
    kind = new.secret.kind
    alike = [record for record in state.http_secrets.values() if record.user == new.user and record.secret.kind == kind]
    alike.sort(key=lambda record: (record.since_us, record.key_id), reverse=True)
    return alike[MAX_SESSIONS - 1 :] if kind in PAGE_KINDS else alike


def _page_secrets_of(state: RegistryState, user: str) -> list[HttpSecretRecord]:
    """Return the user's links and sessions."""
    return [
        record for record in state.http_secrets.values() if record.user == user and record.secret.kind in PAGE_KINDS
    ]


# -- expiry ------------------------------------------------------------------------------------------------------------


def expire_keys(state: RegistryState, _cluster: ClusterRecord, command: ExpireKeys) -> Applied:
    """Apply the command that expires keys. Keys that were revoked meanwhile are skipped."""
    expired = tuple(replace(state.keys[name], is_expired=True) for name in command.key_ids if name in state.keys)
    for key in expired:
        state.put(key)
    removed = tuple(state.drop(state.http_secrets[name]) for name in command.key_ids if name in state.http_secrets)
    return Applied(expired, removed)


def _expiring_keys_error(state: RegistryState, new: KeyRecord) -> str | None:
    """Why the user cannot have this further key, or None."""
    if not new.expires_us:
        return None
    valid = sum(key.user == new.user and key.expires_us > new.since_us for key in state.keys.values())
    if valid < MAX_EXPIRING_KEYS:
        return None
    return f"{new.user} has {valid} keys that have not expired yet; use one of them, or have them revoked"


def _drop_expired_keys(state: RegistryState, user: str) -> list[str]:
    """Delete the expired keys of a user who gets a new one. Returns the registry's keys of those records."""
    if not user:  # thousands of agents may join at once
        return []
    expired = [key for key in state.keys.values() if key.is_expired and key.user == user]
    return sorted(map(state.drop, expired))
