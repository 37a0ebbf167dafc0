"""The benchmarks. README.md has their results and commands."""
