"""The client side of jobs: what the commands `submit`, `apply`, `wait` and their like do, and Python does too."""
