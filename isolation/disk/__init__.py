"""Disk: measures sandboxes (`usage`), enforces their limits (`isolator`), and monitors the host's free
space (`fullness`, `space`). `sync` writes a finished task's files to disk, apart from its `inputs`."""
