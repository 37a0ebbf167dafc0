"""Reads curves from the hosts."""
