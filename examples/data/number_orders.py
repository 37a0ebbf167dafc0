"""A plain Flink job. It numbers each product's orders as they arrive, so its output also shows any loss of state."""

import os

from pyflink.table import EnvironmentSettings, TableEnvironment

data = f"file://{os.environ['DATA']}"
tables = TableEnvironment.create(EnvironmentSettings.in_streaming_mode())
tables.execute_sql(f"""
    CREATE TABLE orders (id INT, product INT, arrival AS PROCTIME())
    WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{data}/orders', 'source.monitor-interval' = '2s')
""")
tables.execute_sql(f"""
    CREATE TABLE numbered (id INT, product INT, nth BIGINT)
    WITH ('connector' = 'filesystem', 'format' = 'csv', 'path' = '{data}/numbered',
          'sink.rolling-policy.rollover-interval' = '2s', 'sink.rolling-policy.check-interval' = '1s')
""")
tables.execute_sql("""
    INSERT INTO numbered
    SELECT id, product, COUNT(*) OVER (PARTITION BY product ORDER BY arrival ROWS UNBOUNDED PRECEDING) FROM orders
""")
