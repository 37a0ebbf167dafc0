"""The DNS server of `mesos-actor dns`: a client of the cluster, in a process of its own.

`server.py` receives a packet and finds the service that it names, and `endpoints.py` asks the leading master for the
service's endpoints.
"""
