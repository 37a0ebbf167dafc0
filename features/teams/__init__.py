"""Teams as operators write them: the file of teams, and its quotas, weights and time limits."""
