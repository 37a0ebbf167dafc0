"""Invariants of the simulated cluster: properties that must hold after every event, whatever goes wrong.

    event -> Watch (base.py) -> the invariants that look at its kind -> InvariantViolation ends the run

Read `base.py` first; every other module holds the invariants of one subject.
`simulation/build.py` collects them all. Each invariant has a test with a planted bug that it must find.

May import: `simulation/cluster`, `simulation/world`, and what these may.
"""
