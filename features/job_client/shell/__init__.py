"""Submits jobs, follows them, and fetches their results. Start at `applying`, or at `batches`.

These modules neither print nor exit. They return records, raise errors, and pass notices to `progress.tell`.
"""
