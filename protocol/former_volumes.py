"""What the leader and its clients share about volumes that a service has left in its former role."""

from __future__ import annotations

FORMER_VOLUME_QUERY = "volumes/former"
"""The query whose row names a volume that a service would miss in its new role. It is new in 0.8."""
