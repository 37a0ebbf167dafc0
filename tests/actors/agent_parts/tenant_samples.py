"""Sample values for the tests of an agent's tenants."""

from __future__ import annotations

SERVICE = {"command": ["sleep", "1000"], "uris": ["http://host/file"], "health_check": {"shell": "true"}}
