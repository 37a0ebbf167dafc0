"""Submits jobs, follows them, and fetches their results. Start at `interface`, which calls all the rest.

    submitting/ ─▶ admitting/ ─▶ sending/ ─▶ the cluster ─▶ finding/ ─▶ outputs/

These modules neither print nor exit. They return records, raise errors, and pass notices to `progress.tell`.
"""
