"""A Ray program. The head has no cpus for Ray's tasks, so all of them run on the workers."""

import os

import ray


@ray.remote
def square(number: int) -> int:
    return number * number


ray.init(f"{os.environ['MESOS_ACTOR_HOST_IP']}:{os.environ['PORT0']}")
print("sum of squares:", sum(ray.get([square.remote(number) for number in range(100)])))
