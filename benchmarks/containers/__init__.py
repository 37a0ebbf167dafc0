"""What isolation does for a task beside greedy neighbours."""
