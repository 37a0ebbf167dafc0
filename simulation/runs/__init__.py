"""Simulation runs as data: a trial specifies the cluster, the workload, the faults and the seed.

    seed -> trial.py draws a trial, with its scenarios -> plays it -> checks the outcome
                                                                                        | it failed
    replay.py writes a file <- failure_report.py shows it <- shrink.py leaves out what is not needed

`fuzzer.py` does this for many seeds, in several processes. `strategies.py` uses hypothesis to draw faults and work
instead. `reach.py` says which lines the runs have missed. Read `trial.py` first.

May import: `simulation/build.py`, `simulation/recording.py`, and what these may.
"""
