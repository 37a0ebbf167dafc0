"""The report of a job: what has failed and why, how to rerun it, and what the tasks have used.

sums        what the history adds up over a job's tasks
instances   how each instance of a batch stands after all reruns, by the schedulers' records
origin      what depends on how the job was submitted: its command, its error files, the command for a rerun
failures    finds the failed tasks, and groups them by cause and last line of errors
builder     joins all that
record      the report, and its text

All of this is pure. `shell/report.py` fetches what the builder needs.
"""
