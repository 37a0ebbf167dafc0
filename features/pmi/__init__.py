"""The process management interface (PMI), by which the tasks of a step or a gang become one MPI world.

    rank ──PMI-1 (`pmi1`) or PMIx (`shell/libpmix`)──▶ its node's `shell/server` ──`shell/link`──▶ the `shell/hub`

A **node** is the ranks that can share memory: a step's tasks on one host, or a single rank of a gang. The hub runs the
world's `coordinator`. All of this runs inside the tasks, so it needs no agent and no master. A node begins with
`shell/endpoints`, which only waits: nothing else is loaded or connected until a rank calls MPI_Init.
"""
