"""Thousands of hosts on one machine. Each runs the real `Agent`, with its own key and its own encrypted connections.

Start with fleet.py. Only the agent's ports are made up (machine.py), and its transport is a light one (links.py).
"""
