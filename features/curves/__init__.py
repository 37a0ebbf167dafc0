"""Curves: time series of each task's use of memory and CPU over its life (protocol/curves.py).

An agent's `sampler` decides when a container is measured, and the sandbox port stores the curve. Clients read a curve
like a log (`shell/`).
"""
