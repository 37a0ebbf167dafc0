"""Writes the record of a simulated run, which is the only input of the judge (the checker of the promises).

    ledger.py     the processes that the hosts have really run
    requests.py   the files and requests that people have sent, read from the wire
    troubles.py   what has gone wrong meanwhile
    recorder.py   puts the three together

May import: `simulation/judge`, `simulation/checks`, and what these may.
"""
