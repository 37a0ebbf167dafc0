"""The client's side of curves: reads tasks' samples of memory and CPU from the hosts."""
