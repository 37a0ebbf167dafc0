"""DNS: names for the endpoints of services. See `shell/`."""
