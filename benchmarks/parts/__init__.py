"""Benchmarks of single parts, without a cluster."""
