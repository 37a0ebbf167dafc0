"""The resident process, which spares repeated commands their imports. Mercurial's `chg` is the model.

The program that a user starts is the *front*. It hands its command to the *resident*, which forks a *worker* for it.

| module | runs in | subject |
|---|---|---|
| `front` | the front | which commands are handed over; passing signals on; the exit |
| `address` | the front | the socket's name, which tells a user's residents apart |
| `start`, `headroom` | a front that finds no resident | when a resident starts, and whether the limits allow one |
| `peers`, `request` | both ends | who is trusted, and what is said |
| `server`, `installation`, `programs` | the resident | its life, and what it has loaded |
| `worker` | the worker | taking the front's place |

The front's time is that of its imports. So `front`, `address`, `peers` and `request` import only the interpreter's
C modules: `posix` for `os`, `_socket` for `socket`, and no `typing`.
"""
