"""Simulated users of the command line. A **visit** is a few commands that change no work, and whose answers are
checked.

terminal.py     sends a visit's requests, and resumes the visit with each answer
listings.py     `status`, `queue`, `hosts` and the other lists
jobs.py         `show`, `why`, `logs` and `apply --dry-run`
access.py       `exec`, `attach` and `forward`; the life of a guest's key
play.py         starts the visit of a step
"""
