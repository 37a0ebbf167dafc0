"""What the shop's programs share: the products, and the names in the storage."""

import os
from pathlib import Path

PRODUCTS = 48
EUROS = {"EUR": 1.0, "USD": 0.9, "GBP": 1.2}
ORDERS, CONSUMERS = "orders", "consumers"
"""The Redis stream of orders, and its consumer group."""
FORECASTS, COSTS = "forecasts", "costs"
"""Redis hashes by product: the units to stock, and the lowest purchase price in euro cents."""
PRICE_LISTS = "prices:"
"""The prefix of the keys that hold the suppliers' CSV files."""


def sales_key(product: int) -> str:
    """The Redis hash of a product's sales: units by order number."""
    return f"sales:{product}"


def password() -> str:
    """The shop's secret, in a task that names it."""
    return Path(os.environ["MESOS_ACTOR_SECRETS"], "password").read_text()


def storage_url() -> str:
    """The storage's URL, in a task."""
    return f"redis://:{password()}@{os.environ['STORAGE']}"
