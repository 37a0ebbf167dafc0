"""Parts of the master (master.py), one per subject: agents, frameworks, offers, launches, kills, operators.

They share the tables in actors/leader_state/. actors/leader_term.py creates tables and parts for each term:
only the leader has state. State that outlives the leader is stored in the registry (raft/).
"""
