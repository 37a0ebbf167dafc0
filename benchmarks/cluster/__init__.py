"""Benchmarks of real masters, with real or emulated agents."""
