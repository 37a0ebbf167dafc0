"""The client side of `run` and `submit`: specs, submission, input and output. Start at `task_options`."""
