"""The judge: a history checker, as in Jepsen, that decides whether a run of the cluster has kept its promises to users.

    Record (record.py) -> Facts (facts.py) -> one module for each subject -> Breach (promises.py)

A record says what users submitted and requested, which processes really ran on the hosts, and what went wrong
meanwhile. The judge reads nothing else. In particular, it has its own reading of job files (files.py) and its own idea
of what fits where (capacity.py), both taken from the users' documents. So a mistake in the scheduler cannot excuse
itself.

`verdict.py` is the entry. `promises.py` lists the promises, every exemption with the sentence of the documents that
grants it, and the faults that this release is known to have. docs/reference/promises.md says the same to users.

May import: `protocol`, and nothing of `actors`, `features` or the rest of `simulation`.
"""
