"""Sample values for the tests of an agent's tenants."""

SERVICE = {"command": ["sleep", "1000"], "uris": ["http://host/file"], "health_check": {"shell": "true"}}
