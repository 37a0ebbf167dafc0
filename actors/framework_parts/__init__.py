"""Parts of the framework driver, which connects an author's `Framework` (framework.py) to the master.

`driver` combines the parts `subscription`, `offer_book`, `tracked_tasks` and `requests`, which share a `link`.
`update_dedup` detects duplicate updates.
"""
