"""Work on threads comes back onto the loop, as long as somebody wants it."""

import asyncio
import threading

from mesos_actor.runtime.system.threads import Threads


def test_a_result_comes_back_onto_the_loop() -> None:
    async def main() -> tuple[int, int]:
        done: asyncio.Future[tuple[int, int]] = asyncio.get_running_loop().create_future()
        threads = Threads(1, "t")
        threads.run(threading.get_ident, lambda worker: done.set_result((worker, threading.get_ident())))
        found = await done
        threads.close(wait=True)
        return found

    worker, loop = asyncio.run(main())

    assert worker != loop == threading.get_ident()


def test_nothing_comes_back_after_the_close() -> None:
    """Also what was on its way onto the loop already."""

    async def main() -> list[str]:
        heard: list[str] = []
        threads = Threads(1, "t", asyncio.get_running_loop())
        assert threads.on_loop(lambda: heard.append("on its way"))
        threads.run(lambda: "late", heard.append)
        threads.close(wait=True)
        await asyncio.sleep(0)
        return heard

    assert asyncio.run(main()) == []


def test_a_thread_learns_that_the_loop_has_ended() -> None:
    loop = asyncio.new_event_loop()
    threads = Threads(1, "t", loop)
    loop.close()

    assert not threads.on_loop(lambda: None)


def test_a_blocked_queue_delays_no_other() -> None:
    async def main() -> bool:
        released, done = threading.Event(), asyncio.Future[bool]()
        threads = Threads(1, "t")
        threads.run(lambda: released.wait(120), done.set_result, "slow")
        threads.run(released.set, None, "other")
        await done
        threads.close(wait=True)
        return done.result()

    assert asyncio.run(main())


def test_a_queue_that_ran_empty_gets_its_thread_back() -> None:
    async def main() -> int:
        threads = Threads(1, "t")
        used: set[threading.Thread] = set()
        for _ in range(3):
            threads.run(threading.current_thread, used.add, "team")
            while threads.unfinished("team"):
                await asyncio.sleep(0)
        threads.close(wait=True)
        return len(used)

    assert asyncio.run(main()) == 1
