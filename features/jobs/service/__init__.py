"""Services: `scheduler` keeps copies of a task running. `state` decides which to start and which to stop."""
