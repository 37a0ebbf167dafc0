"""Simulated containers keep the promises of the real ones, and are tried on the same benches."""

from tests.isolation.conftest import fake, fake_bench, make_launch

__all__ = ["fake", "fake_bench", "make_launch"]
