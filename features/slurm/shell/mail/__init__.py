"""Writes the mails about Slurm jobs, on the leading master."""
