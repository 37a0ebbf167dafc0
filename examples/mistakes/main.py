"""Searches each program of the gallery with several seeds, and prints the examples that it took to break it.

python examples/mistakes/main.py [--seeds 10] [NAME...]
"""

import argparse

from gallery import EXHIBITS, search


def main() -> None:
    programs = {
        program.__name__: (program, story) for correct, story, mistakes in EXHIBITS for program in (correct, *mistakes)
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=10)
    parser.add_argument("names", nargs="*", metavar="NAME", help=", ".join(programs))
    options = parser.parse_args()
    if unknown := set(options.names) - set(programs):
        parser.error(f"there is no program {min(unknown)}; see --help")

    drawn = missed = 0
    for name in options.names or programs:
        program, story = programs[name]
        print(f"{name:26}", end="", flush=True)
        for seed in range(options.seeds):
            plans, failure = search(story, program, seed)
            print(f"{len(plans) if failure else '-':>4}", end="", flush=True)
            drawn += sum(len(plan.faults()) for plan in plans)
            missed += sum(len(plan.unmet()) for plan in plans)
        print()
    print(f"-: 100 examples passed. Of {drawn} drawn faults, {missed} never struck.")


if __name__ == "__main__":
    main()
