"""Copies the files of volumes and checkpoints between agents. move_rules.py and checkpoint_rules.py say when.

port.py      the port `transfers`, with a thread for each side of a move
link.py      the two sides' conversation, over an encrypted link that a master can relay
reading.py   turns a volume into a stream of records
writing.py   turns that stream into a volume, and trusts none of it
owners.py    which ids the files get on the new host
records.py   the records. They are not tar's, because Python's tarfile cannot write holes, and unpacks by paths.
"""
