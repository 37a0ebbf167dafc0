"""Prints a made-up week of jobs that come in bursts during working hours, for `mesos-actor what-if --pool`."""

import random

HOUR_S = 3_600
rng = random.Random(1)

print("submit_s,run_s,limit_s,tasks,cpus,mem_mib,gpus,user")
for day in range(7):
    for _ in range(4 if day < 5 else 1):
        burst_s = day * 24 * HOUR_S + rng.randint(8 * HOUR_S, 18 * HOUR_S)
        user = rng.choice(["ada", "bob", "eve"])
        typical_s = rng.randint(600, 2 * HOUR_S)
        for _ in range(rng.randint(5, 40)):
            run_s = round(typical_s * rng.uniform(0.5, 1.5))
            tasks = rng.choice([1, 1, 1, 4])
            print(f"{burst_s + rng.randint(0, 300)},{run_s},{2 * typical_s},{tasks},2,2048,0,{user}")
