"""Results that outlive their host: what batches have made and the ends of logs, kept on a majority of the masters.

saver.py          the agent's part: what is still to be saved, and when
leftovers.py      its table of the files that batches have left without declaring them
unfetched.py      the agent's part that reports old and lost results, and deletes a job's files
upload.py         turns sandboxes into pieces
access.py         the leader's part: who may save and read
reminders.py      the leader's part for `status`, fetches and deletions; rights.py says who may delete
shell/port.py     each master's port `results`, which asks the other masters; about whole jobs, shell/job_polls.py
shell/store.py    its SQLite file, with the bounds

The same store holds workdirs, which travel the other way: from a client to the masters, and from there to agents.

workdirs.py         the leader's part: who may send and read, and which are needed; and the agent's part
shell/listing.py    the client decides what a folder's copy holds, with git_view.py and private_files.py
shell/packing.py    it packs that
shell/sending.py    and sends the archive, unless stamps.py knows that the masters have it
shell/download.py   an agent's port `workdirs`
shell/catch_up.py   a master copies the workdirs that it lacks
"""
