"""The service under test as its users see it: its layout, its limits, and hosts that take calls."""

from __future__ import annotations

import asyncio
import random
import time
import traceback
from collections.abc import Callable, Coroutine, Mapping
from contextlib import suppress
from typing import Any, Protocol

from tests.judging.ledger import Ledger

#: The permanent members. A `guest` comes and goes, and a `twin` runs a copy of another's home.
CORE = ("h1", "h2", "h3", "h4", "h5")
REGIONS = {"h1": "eu", "h2": "eu", "h3": "eu", "h4": "us", "h5": "us", "guest": "us", "twin": "us"}
FOUNDER = "h1"

#: Each kind of worker serves one folder below `WORK`.
WORK = "/Work"
ASYNC = f"{WORK}/async"
THREADS = f"{WORK}/threads"
COMMANDS = f"{WORK}/commands"
#: The swarm with `exclusive=always`.
VAULT = f"{ASYNC}/vault"

#: How many tasks one loop runs at once.
JOBS = 3
RATE_STARTS = 3
RATE_PERIOD_S = 10
MESSAGES = ("m0", "m1", "m2")
CARDS = ("card0", "card1", "card2")
CARD_FILE_BYTES = 200_000
#: How often the observer reads the resources and the alerts.
SAMPLE_S = 5
#: The nodes' default.
HEARTBEAT_S = 15


class CallFailed(Exception):
    """A call has failed. Its *kind* is the class of the mesh's error, or `Lost` without a reply."""

    def __init__(self, kind: str, message: str) -> None:
        super().__init__(f"{kind}: {message}")
        self.kind = kind


class Member(Protocol):
    name: str
    #: Whether users may turn to this member. One that is about to be revoked is no client.
    is_client: bool

    @property
    def is_up(self) -> bool: ...

    async def call(self, method: str, *args: Any, wait_s: float = 60, **options: Any) -> Any:
        """Call a method of the member's `handlers.Client` or session, or raise `CallFailed`."""


class Service:
    """The members, and the concurrent activities of those who use or disturb them."""

    def __init__(self, hosts: Mapping[str, Member], ledger: Ledger, seed: int) -> None:
        self.hosts = hosts
        self.founder = hosts[FOUNDER]
        self.note = ledger.note
        self.seed = seed
        #: Is set while no new work and no new fault arrives.
        self.calm = asyncio.Event()
        #: In the order of their starts, so that a virtual run repeats.
        self.activities: dict[asyncio.Task[None], None] = {}

    @property
    def is_loaded(self) -> bool:
        return not self.calm.is_set()

    def dice(self, purpose: str) -> random.Random:
        """Return a generator whose draws do not depend on the timing of other activities."""
        return random.Random(f"{self.seed} {purpose}")

    def spawn(self, activity: Coroutine[Any, Any, Any]) -> asyncio.Task[None]:
        async def guarded() -> None:
            try:
                await activity
            except Exception:  # noqa: BLE001 - the report shows it, and fails the run
                self.note("harness_error", trace=traceback.format_exc())

        task = asyncio.create_task(guarded())
        self.activities[task] = None
        task.add_done_callback(self.activities.pop)
        return task

    async def pause(self, seconds: float) -> bool:
        """Sleep, but not beyond the end of the load. Return whether the load goes on."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.calm.wait()
        return self.is_loaded

    def running_hosts(self) -> list[Member]:
        return [host for host in self.hosts.values() if host.is_up]

    async def client(self, dice: random.Random) -> Member:
        while True:
            if clients := [host for host in self.running_hosts() if host.is_client]:
                return dice.choice(clients)
            await asyncio.sleep(1)

    async def insist(
        self,
        dice: random.Random | None,
        method: str,
        *args: Any,
        give_up: tuple[str, ...] = (),
        **options: Any,
    ) -> tuple[Member, Any]:
        """
        Repeat a call that is safe to repeat, and return the host that answered and its value.

        Args:
            dice: Draws a client for each try. With None, the founder is called.
            give_up: The kinds of failure that are raised instead.
        """
        while True:
            host = await self.client(dice) if dice else self.founder
            try:
                return host, await host.call(method, *args, **options)
            except CallFailed as failure:
                if failure.kind in give_up:
                    raise
            await asyncio.sleep(3)

    async def ask_founder(self, method: str, *args: Any, **options: Any) -> Any:
        _, value = await self.insist(None, method, *args, **options)
        return value


async def becomes_true(condition: Callable[[], object], within_s: float) -> bool:
    deadline_s = time.monotonic() + within_s
    while not condition():
        if time.monotonic() >= deadline_s:
            return False
        await asyncio.sleep(0.2)
    return True
