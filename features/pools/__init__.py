"""Pools: hosts that a provider starts when work waits, and ends when they are idle. See docs/operate/pools.md.

spec.py        a pool's file
names.py       names of hosts, by which a cluster knows its own
survey.py      the free capacity on present and future hosts
planning.py    packs waiting work in that capacity
needs.py       which hosts follow from that, over time
lifecycle.py   the life of one pool's hosts, and the rules that keep money safe
autoscaler.py  the leader's part, which joins these
reports.py     the query, the problems and the metrics
shell/         the port that calls providers, and the providers
"""
