"""Drives a stock Firefox by WebDriver BiDi. Playwright needs its own build, or commands that the ESR lacks."""

import asyncio
import contextlib
import itertools
import re
import shutil
from collections.abc import Iterator
from typing import Any

import aiohttp
import pytest

from tests.cluster.real_cluster import LIMIT_S, Cluster, until


class Firefox:
    """One tab. `events` has what the browser has reported of its console and its prompts for a password."""

    def __init__(self, runner: asyncio.Runner, socket: aiohttp.ClientWebSocketResponse) -> None:
        self._runner = runner
        self._socket = socket
        self._ids = itertools.count()
        self.events: list[dict[str, Any]] = []
        self.call("session.new", capabilities={"alwaysMatch": {"acceptInsecureCerts": True}})
        self.call("session.subscribe", events=["log.entryAdded", "network.authRequired"])
        self.call("network.addIntercept", phases=["authRequired"])
        self._tab = self.call("browsingContext.getTree")["contexts"][0]["context"]
        self.call("browsingContext.setViewport", context=self._tab, viewport={"width": 1280, "height": 800})

    def call(self, method: str, **params: Any) -> Any:
        number = next(self._ids)
        self._runner.run(self._socket.send_json({"id": number, "method": method, "params": params}))
        while (message := self._runner.run(self._socket.receive_json(timeout=LIMIT_S))).get("id") != number:
            self.events.append(message)
        assert message["type"] == "success", message
        return message["result"]

    def reported(self, method: str) -> list[dict[str, Any]]:
        self.call("session.status")
        return [event["params"] for event in self.events if event["method"] == method]

    def open(self, address: str) -> None:
        self.call("browsingContext.navigate", context=self._tab, url=address, wait="interactive")

    def _evaluate(self, script: str) -> dict[str, Any]:
        answer = self.call("script.evaluate", expression=script, target={"context": self._tab}, awaitPromise=True)
        assert answer["type"] == "success", answer
        return dict(answer["result"])

    def text(self) -> str:
        return str(self._evaluate("document.body.innerText")["value"])

    def wait_for(self, text: str) -> None:
        try:
            until(lambda: text in self.text(), f"the page shows {text!r}")
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.text()}") from None

    def click(self, selector: str, text: str, times: int = 1) -> None:
        """Click with the mouse on the first such element whose text begins with `text`, once there is one."""
        script = f"[...document.querySelectorAll({selector!r})].find((found) => found.innerText.startsWith({text!r}))"
        element = until(lambda: self._evaluate(script).get("sharedId"), f"the page has {selector} {text!r}")
        move = {"type": "pointerMove", "x": 0, "y": 0, "origin": {"type": "element", "element": {"sharedId": element}}}
        clicks = [{"type": "pointerDown", "button": 0}, {"type": "pointerUp", "button": 0}] * times
        mouse = {"type": "pointer", "id": "mouse", "actions": [move, *clicks]}
        self.call("input.performActions", context=self._tab, actions=[mouse])


@contextlib.contextmanager
def firefox(cluster: Cluster) -> Iterator[Firefox]:
    program = shutil.which("firefox-esr") or pytest.skip("needs firefox-esr, which scripts/test --all installs")
    profile = cluster.file("firefox")
    profile.mkdir()
    (profile / "user.js").write_text('user_pref("network.dns.disabled", true);')  # so it calls none of its services
    command = [program, "--headless", "--profile", str(profile), "--remote-debugging-port=0"]
    process = cluster.spawn_program("firefox", command, None)
    address = until(lambda: re.search(r"(ws://\S+)\n", cluster.file("firefox.err").read_text()), "Firefox listens")[1]

    async def connect(stack: contextlib.AsyncExitStack) -> aiohttp.ClientWebSocketResponse:
        client = await stack.enter_async_context(aiohttp.ClientSession())
        return await stack.enter_async_context(client.ws_connect(f"{address}/session"))

    with asyncio.Runner() as runner:
        stack = contextlib.AsyncExitStack()
        try:
            yield Firefox(runner, runner.run(connect(stack)))
        finally:
            runner.run(stack.aclose())
            process.kill()
