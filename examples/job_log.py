"""Prints a made-up log of a busy cluster, for `mesos-actor what-if`: python examples/job_log.py [JOBS] > jobs.csv"""

import random
import sys

USERS = {"ada": 8, "bob": 4, "cleo": 2, "dev": 1}
"""Who submits, and how often."""
WIDTHS = {1: 50, 4: 30, 16: 15, 48: 5}
"""The cpus of a job, and how often it has so many."""
MEAN_RUN_S = 3_600
MEAN_PAUSE_S = 480


def main() -> None:
    count = int(sys.argv[1]) if len(sys.argv) > 1 else 300
    rng = random.Random(1)
    print("# hosts: 8x8,32GiB")
    print("submit_s,run_s,limit_s,tasks,cpus,mem_mib,gpus,user")

    submit_s = 0
    for _ in range(count):
        (user,) = rng.choices(list(USERS), list(USERS.values()))
        (width,) = rng.choices(list(WIDTHS), list(WIDTHS.values()))
        run_s = 1 + round(rng.expovariate(1 / MEAN_RUN_S))
        limit_s = round(run_s * rng.uniform(1, 3))  # people ask for more than they need
        print(f"{submit_s},{run_s},{limit_s},{width},1,1024,0,{user}")
        submit_s += round(rng.expovariate(1 / MEAN_PAUSE_S))


if __name__ == "__main__":
    main()
