"""A FastStream application that records the orders of the stream as sales."""

import asyncio
import logging
import os

import shop
from faststream import FastStream
from faststream.redis import RedisBroker, StreamSub
from redis.asyncio import Redis

ABANDONED_MS = 5_000
"""An order that another consumer has not acknowledged for this long is taken over."""

broker = RedisBroker(shop.storage_url(), log_level=logging.DEBUG)
storage = Redis.from_url(shop.storage_url())
name = os.environ["MESOS_TASK_ID"]


@broker.subscriber(stream=StreamSub(shop.ORDERS, group=shop.CONSUMERS, consumer=name, max_records=50))
@broker.subscriber(stream=StreamSub(shop.ORDERS, group=shop.CONSUMERS, consumer=name, min_idle_time=ABANDONED_MS))
async def record(number: int, product: int, units: int) -> None:
    """An order may arrive twice, so it is stored under its number instead of being added to a sum."""
    await storage.hset(shop.sales_key(product), str(number), str(units))


if __name__ == "__main__":
    asyncio.run(FastStream(broker).run())
