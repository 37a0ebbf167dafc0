"""The counters that only a master with HTTP keeps. Start at `metered_master`."""
