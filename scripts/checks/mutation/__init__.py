"""The program of scripts/checks/mutants: draw.py makes mutants, runner.py runs tests, and __main__.py judges."""
