"""Routing: finds the route to a peer, directly or through a master that relays the connection.

`routes` chooses the route. `socks` is the request for a relay, and `tunnels` is an agent's end of a relayed connection.
`own_host` knows this host's own addresses.
"""
