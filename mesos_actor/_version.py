"""The package's version number, defined only here; setup.cfg and `mesos-actor --version` read it."""

__version__ = "0.9.0.dev0"
"""The version of the installed package."""
