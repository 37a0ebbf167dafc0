"""Brings a job's output to this host: logs, output files and other files of its sandboxes."""
