"""The DNS server of `mesos-actor dns`: a client of the cluster, in a process of its own.

`server.py` receives a packet, `zone.py` finds the service that the query names, and `cache.py` asks the leading master
for the service's endpoints.
"""
