"""Garbage collection of sandboxes: carries out the rules of protocol/retention.py on a real disk, for the port
`sandbox`.

`ages` knows when sandboxes fell out of use, `collector` deletes them, and `removals` remembers when and why, in
`tombstones`.
"""
