"""Disk: measures sandboxes (`usage`), enforces their limits (`isolator`), and monitors the host's free
space (`fullness`, `space`)."""
