"""Every option and variable of Slurm 22.05, and what becomes of it here. The fields are beside their commands.

The commands parse by these tables, `scripts/generate/reference` writes docs/reference/slurm.md from them, and
`scripts/checks/compare-slurm --names` compares them with Debian's Slurm. To build an option, move its word to `done`.
"""
