"""Turns free resources into offers: one run, the choice of hosts, backfill, and the back-off of silent frameworks."""
