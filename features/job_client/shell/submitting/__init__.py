"""Turns a job file or a draft into a batch, a service or a cron job. Start at `applying`."""
