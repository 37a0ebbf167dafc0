"""The terminal style that all commands share. Nothing here knows a cluster.

`cells` formats numbers with units, `table` fits columns to the terminal, `listing` gives a command `--output`, `--sort`
and `--watch`, `style` has colours and bars, and `screen` redraws a full screen. `signatures` lets commands share
options.
"""
