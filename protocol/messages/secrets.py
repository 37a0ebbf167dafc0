"""Secrets: values that tasks get as files, and that specs and commands name without holding them."""

from __future__ import annotations

from typing import Annotated

from msgspec import Meta

from ..ids import OperationId, Role
from .base import Message, Value
from .bounds import Id

MAX_SECRET_BYTES = 64 << 10


class SecretValue(Value, frozen=True):
    """A secret in clear text. It is sent only over encrypted links, and never persisted."""

    name: Id[str]
    data: Annotated[bytes, Meta(max_length=MAX_SECRET_BYTES)]

    def __repr__(self) -> str:
        return f"SecretValue({self.name!r}, {len(self.data)} bytes)"


class PutSecret(Message, frozen=True):
    """Create or replace a secret of a role, for a principal that may use the role. Answer: OperationResult."""

    operation_id: Id[OperationId]
    role: Id[Role]
    secret: SecretValue


class RemoveSecret(Message, frozen=True):
    """Delete a secret of a role. Running tasks keep their copies. Answer: OperationResult."""

    operation_id: Id[OperationId]
    role: Id[Role]
    name: Id[str]
