"""Helps people to find a command: `help`, `version`, and the answers to what users of other programs type."""
