"""The registry's records, and the rules by which commands change them. They are pure, so all masters decide alike.

Start at `registry_state`, which applies a command to the records of `registry_records`.
"""
