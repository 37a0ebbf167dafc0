"""The sockets, threads and processes of PMI."""
