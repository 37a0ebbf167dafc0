"""The history port of a master: SQLite, replicated outside Raft.

`port` handles the messages and pulls the changes of the other masters. `store` merges and prunes rows, and
turns a query into SQL; the simulator runs it on a database in memory. `database` runs the file on threads. `otlp`
exports the steps of a task's life (../spans.py). `export` writes CSV and Parquet.
"""
