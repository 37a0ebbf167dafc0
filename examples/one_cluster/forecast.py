"""The batch: each instance simulates the demand for one product, and stores the stock that lasts 95 % of all months."""

import os
import random
import statistics

import shop
from redis import Redis

MONTHS = 2_000


def monthly_demand(chance: random.Random, orders_a_day: float) -> int:
    day, units = 0.0, 0
    while (day := day + chance.expovariate(orders_a_day)) < 30:
        units += chance.randint(1, 3)
    return units


if __name__ == "__main__":
    product = int(os.environ["MESOS_ACTOR_INDEX"])
    chance = random.Random(product)
    orders_a_day = chance.uniform(5, 15)
    stock = statistics.quantiles((monthly_demand(chance, orders_a_day) for _ in range(MONTHS)), n=20)[-1]
    Redis.from_url(shop.storage_url()).hset(shop.FORECASTS, str(product), str(round(stock)))
