"""History: ended tasks, frameworks and daily usage (protocol/messages/history.py).

An agent's `accountant` records its tasks, counts their daily `usage`, and reports both until they are confirmed. The
leader's `recorder` adds the frameworks, and passes rows and queries to the history port in `shell/`. `ended_jobs`
answers every question about a job that has ended, from the rows that `job_rows` makes.
"""
