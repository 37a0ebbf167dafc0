"""The commands `run`, `submit` and `apply`: their options, input and output. Start at `task_options`."""
