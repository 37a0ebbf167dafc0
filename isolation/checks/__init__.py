"""The probes of health checks, readiness checks and general checks."""
