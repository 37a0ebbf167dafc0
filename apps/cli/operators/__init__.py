"""The commands with which operators start, secure and change a cluster."""
