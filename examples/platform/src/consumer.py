"""Moves sales from the stream into the database. It may be stopped at any time."""

import json
import os

from stores import redis, sql

NAME = os.environ["MESOS_TASK_ID"]
ABANDONED_MS = "30000"
"""After this long, another consumer takes the sales that one has read and not stored."""
JOIN = "return redis.pcall('xgroup', 'create', KEYS[1], 'consumers', 0, 'mkstream') and 1"
"""Creates the group of consumers, unless another has done so."""
REMOVE = "redis.call('xack', KEYS[1], 'consumers', unpack(ARGV)) return redis.call('xdel', KEYS[1], unpack(ARGV))"
"""Takes stored sales out of the stream in one step, so that its length is the backlog."""

redis("eval", JOIN, "1", "sales")
while True:
    _, entries, *_ = redis("xautoclaim", "sales", "consumers", NAME, ABANDONED_MS, "0")
    if not entries:
        streams = redis(
            "xreadgroup", "group", "consumers", NAME, "count", "100", "block", "5000", "streams", "sales", ">"
        )
        entries = streams[0][1] if streams else []
    if entries:
        sql(
            "CREATE TEMPORARY TABLE arrived (LIKE sales)",
            "COPY arrived FROM STDIN (FORMAT csv)",
            "INSERT INTO sales SELECT * FROM arrived ON CONFLICT DO NOTHING",
            rows=([entry_id, *json.loads(sale)] for entry_id, (_, sale) in entries),
        )
        redis("eval", REMOVE, "1", "sales", *(entry_id for entry_id, _ in entries))
