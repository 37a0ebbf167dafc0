"""A plain Spark application with one shuffle: `sum_clicks.py PARTS`. Each part sleeps 4 s, in place of long work."""

import json
import operator
import sys
import time

from pyspark import SparkContext


def read_part(part: int) -> list[tuple[int, int]]:
    time.sleep(4)
    return [(click % 97, click) for click in range(1000 * part, 1000 * (part + 1))]


parts = int(sys.argv[1])
with SparkContext() as context:
    clicks = context.parallelize(range(parts), parts).flatMap(read_part)
    print(json.dumps(sorted(clicks.reduceByKey(operator.add, 4).collect())))
