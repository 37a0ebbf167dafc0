"""Conversion between Mesos' messages and this cluster's values. Start at `translation`."""
