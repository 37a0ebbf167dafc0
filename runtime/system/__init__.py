"""General tools over the operating system: system calls, memory figures, threads, and a fork server.

The launcher imports some of them, so they use only the standard library.
"""
