"""Copies the files of persistent volumes from one agent to another. actors/leader_state/move_rules.py says when.

port.py      the port `transfers`, with a thread for each side of a move
link.py      the two sides' conversation, over an encrypted link that a master can relay
reading.py   turns a volume into a stream of records
writing.py   turns that stream into a volume, and trusts none of it
owners.py    which ids the files get on the new host
records.py   the records. They are not tar's, because Python's tarfile cannot write holes, and unpacks by paths.
"""
