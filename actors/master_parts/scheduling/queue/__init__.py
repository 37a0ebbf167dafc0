"""The fair-share queue that decides which job goes next: the tree of roles, users and jobs, with their demands, past
use, quotas and offer filters.
"""
