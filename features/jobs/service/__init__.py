"""Services: `scheduler` keeps instances of a task running. `state` decides which to start and which to stop."""
