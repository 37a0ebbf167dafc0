"""The master's operator API and older endpoints. Start at `operator_api` and `endpoints`."""
