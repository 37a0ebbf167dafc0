"""The `providers` port of a master, which calls the providers of pool hosts. Each call runs in a thread of its own, and
is answered once, by its deadline.
"""

import asyncio
import contextlib
import re
import threading
from collections.abc import Callable, Mapping, Sequence

from msgspec.structs import replace

from mesos_actor.protocol.ids import Address, Principal
from mesos_actor.protocol.messages.base import Message
from mesos_actor.protocol.messages.hosts import CallProvider, ProviderAnswer, ProviderVerdict
from mesos_actor.protocol.messages.scheduler import Refused
from mesos_actor.protocol.ports import BasePort, TimerHandle
from mesos_actor.protocol.senders import Sender, may_send
from mesos_actor.transport.invitations import PREFIX, Token
from mesos_actor.transport.security import Keys
lazy from mesos_actor.features.pools.shell.calls import perform
lazy from mesos_actor.features.pools.shell.provider import ProviderError

ACCEPTS: Mapping[type[Message], Sender] = {CallProvider: Sender.PORT}
"""The messages that the port accepts, and who may send each."""
MAX_THREADS = 1_000
"""The number of the process's threads at which further provider calls are refused."""
MAX_ERROR_CHARS = 500
"""The most characters that are kept of a provider's error, from its end."""
LAST_WORDS_US = 1_000_000
"""The time after a call's deadline in which a provider may still report its own timeout."""


class ProvidersPort(BasePort):
    """The master's port that calls the providers of pool hosts. `keys` and `masters` return the cluster's present keys
    and masters, for the tokens of new hosts.
    """

    def __init__(self, keys: Callable[[], Keys | None], masters: Callable[[], Sequence[str]]) -> None:
        self._keys = keys
        self._masters = masters
        self._unanswered: dict[CallProvider, TimerHandle] = {}

    def on_message(self, sender: Address, cause: str, principal: Principal, message: Message) -> None:
        if may_send(ACCEPTS, principal, message) and isinstance(message, CallProvider):
            self._begin(sender, message)
        elif not isinstance(message, Refused):  # a master that has ceased to lead refuses our answer
            self._outlet.log("unexpected_message", "warning", kind=type(message).__name__, sender=sender)

    def close(self) -> None:
        """Close the port, without stopping the calls that run. The next leader finds what they have started."""
        for deadline in self._unanswered.values():
            deadline.cancel()
        self._unanswered.clear()

    def _begin(self, sender: Address, call: CallProvider) -> None:
        def answer(result: ProviderAnswer) -> None:
            if call in self._unanswered:
                self._unanswered.pop(call).cancel()
                self._outlet.send(sender, result)

        def work(token: Token) -> None:
            result = _call_provider(call, token, left_us / 1e6)
            with contextlib.suppress(RuntimeError):  # the process is ending, and its loop is closed
                loop.call_soon_threadsafe(answer, result)

        loop = asyncio.get_running_loop()
        left_us = call.deadline_us - self._outlet.now_us()
        late = call.answer(f"no answer to `{call.action}` within the pool's call_timeout")
        self._unanswered[call] = self._outlet.call_later(max(0, left_us) + LAST_WORDS_US, lambda: answer(late))

        keys = self._keys()
        if keys is None:
            text = "hosts join by invitation, which needs keys; start the masters without --insecure"
            answer(call.answer(text, "refused"))
        elif threading.active_count() >= MAX_THREADS:
            answer(call.answer(f"{MAX_THREADS} calls of providers have not returned", "busy"))
        elif left_us > 0:
            token = replace(Token.new("", keys, self._masters()), secret=call.secret)
            threading.Thread(target=work, args=(token,), name="provider", daemon=True).start()


def _call_provider(call: CallProvider, token: Token, timeout_s: float) -> ProviderAnswer:
    verdict: ProviderVerdict = ""
    try:
        return perform(call, token, timeout_s)
    except ProviderError as error:
        text = str(error) or "the provider failed without an error message"
        verdict = error.verdict
    except Exception as error:  # noqa: BLE001 - whatever a provider's library raises belongs in `status`
        text = f"{type(error).__name__}: {error}"

    # Every user sees the text, and a shell may have echoed the invitation.
    text = re.sub(f"{PREFIX}[a-z2-7]{{20,}}", "TOKEN", " ".join(text.split()))
    return call.answer(text[-MAX_ERROR_CHARS:], verdict)
