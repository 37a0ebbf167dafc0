"""The sockets, threads and processes that serve PMI, the interface through which MPI ranks find each other."""
