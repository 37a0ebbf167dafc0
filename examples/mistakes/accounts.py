"""A correct actor, and the mistakes that one can make in it."""

from mesos_actor import Actor


class Account(Actor):
    """Takes deposits, and books them a few seconds later."""

    def on_start(self) -> None:
        self.set_timer("book", 3)

    def read(self, key: str) -> int:
        return int(self.persisted(key, 0))

    def _add(self, key: str, amount: int) -> None:
        self.persist(key, self.read(key) + amount)

    def deposit(self, amount: int) -> None:
        self._add("pending", amount)
        self.set_timer("book", 3)

    async def on_timer(self, name: str) -> None:
        await self.sleep(1)  # stands for a call to an auditor
        amount = self.read("pending")
        self._add("pending", -amount)
        self._add("booked", amount)


class SavesOnlyAtTheEnd(Account):
    """Persists in `on_stop`, which no crash calls."""

    def __init__(self) -> None:
        self.amounts: dict[str, int] = self.persisted("amounts", {})

    def read(self, key: str) -> int:
        return self.amounts.get(key, 0)

    def _add(self, key: str, amount: int) -> None:
        self.amounts[key] = self.read(key) + amount

    def on_stop(self) -> None:
        self.persist("amounts", self.amounts)


class AwaitsBetweenWrites(Account):
    """Spreads one change over two turns, of which a crash keeps the first."""

    async def on_timer(self, name: str) -> None:
        amount = self.read("pending")
        self._add("pending", -amount)
        await self.sleep(1)
        self._add("booked", amount)


class TrustsItsTimer(Account):
    """Does not set its timer again after a restart."""

    def on_start(self) -> None:
        pass
