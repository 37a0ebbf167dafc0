"""The Slurm commands that report on efficiency, shares and priorities: `seff`, `sshare` and `sprio`."""
