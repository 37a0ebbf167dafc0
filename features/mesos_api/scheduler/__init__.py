"""Mesos' scheduler API. `scheduler_api` and `native_drivers` start one `http_framework` for each subscription."""
