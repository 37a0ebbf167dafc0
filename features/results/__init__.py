"""Results that outlive their host: declared output files and the ends of logs, kept on a majority of the masters.

saver.py          the agent's part: what is still to be saved, and when
upload.py         turns sandboxes into pieces
archivist.py      the leader's part: who may save and read
shell/port.py     each master's port `results`, which asks the other masters
shell/store.py    its SQLite file, with the bounds
"""
