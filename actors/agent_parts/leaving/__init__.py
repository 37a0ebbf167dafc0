"""How an agent leaves: an ephemeral one for good (departure.py), a lasting one until its next start (shutdown.py)."""
