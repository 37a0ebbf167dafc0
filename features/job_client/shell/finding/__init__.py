"""Finds jobs and tasks, live or ended, and reads what their reports are built from. Start at `lookup`."""
