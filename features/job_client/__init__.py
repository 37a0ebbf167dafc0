"""The client side of jobs: the code behind `submit`, `apply`, `wait` and similar commands, which the Python
API shares.
"""
