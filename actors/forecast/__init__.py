"""Tells when and why waiting jobs will start. It reads the allocator's state, and decides nothing.

`order` gives the places in the queue, `availability` is what will be free at each time, and `forecast` puts the two
together with the allocator's planned starts. The queries are in inspection/queue.py.
"""
