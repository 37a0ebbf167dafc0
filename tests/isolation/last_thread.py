"""A process whose main thread has ended while another thread still runs.

/proc shows such a process as a zombie, although the process computes and holds its files. A program gets there by
calling pthread_exit(3) in `main`, and any program with threads can pass through that state when it is killed.
"""

import sys

_PROGRAM = """
import ctypes, pathlib, threading, time

def go_on():
    while "zombie" not in pathlib.Path("/proc/self/status").read_text():
        time.sleep(0.001)
    print("ready", flush=True)
    time.sleep(600)

threading.Thread(target=go_on).start()
ctypes.CDLL(None).pthread_exit(None)
"""

WITHOUT_MAIN_THREAD = (sys.executable, "-c", _PROGRAM)
"""A command that prints `ready` when its main thread has ended, and then waits for a signal."""
