"""The lane: a protocol that sends calls from a client directly to a worker, and runs each at most once.

A **lease** is a task that holds one slot of a worker for a sequence of calls, numbered from 0. The worker's process
appends the start and the result of each call to the lease's **journal**, and the client reads that journal. Frames may
be lost, repeated or reordered, because each frame states absolute positions. Calls and results are opaque bytes.
"""
