"""The users of the service. They note a write as `ack` once its call has returned."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any

from tests.judging.history import ALL
from tests.judging.ledger import digest
from tests.judging.programs import Job, Program
from tests.soak.service import (
    ASYNC,
    CARD_FILE_BYTES,
    CARDS,
    COMMANDS,
    FOUNDER,
    JOBS,
    MESSAGES,
    RATE_PERIOD_S,
    RATE_STARTS,
    THREADS,
    VAULT,
    CallFailed,
    Member,
    Service,
)

#: The weights of the users' actions. All but `edit` and `batch` are types of task.
MIX = {
    "plain": 14,
    "batch": 3,
    "steps": 10,
    "threaded": 10,
    "command": 8,
    "parent": 5,
    "sleeper": 8,
    "inbox": 9,
    "chat": 7,
    "refund": 9,
    "large": 3,
    "paid": 8,
    "rated": 2,
    "exclusive": 8,
    "keyed": 4,
    "served": 10,
    "edit": 25,
}
REGIONAL_SWARMS = (f"{ASYNC}/eu", f"{ASYNC}/us")
CHILDREN = f"{ASYNC}/children"
PAID = f"{ASYNC}/paid"
RATED = f"{ASYNC}/rated"
#: The swarm with a majority of hosts.
SERVED = f"{ASYNC}/served"
CRON = f"{ASYNC}/cron"
#: Tasks of the other types go to a regional swarm.
PARENT_OF_TYPE = {
    "paid": PAID,
    "rated": RATED,
    "exclusive": VAULT,
    "served": SERVED,
    "threaded": THREADS,
    "command": COMMANDS,
}
BOARD = "/Board"
FOLDERS = ("folder0", "folder1", "folder2")
#: The schedule, by the seconds between its firings.
CRON_OF_TICK = {60: "* * * * *", 21_600: "0 */6 * * *"}
#: It is longer than a run, since the checker adds up all calls.
BUDGET_PERIOD = "90d"
RAISE_USD = 0.15
RAISE_PERIOD_S = 120
PRUNE_PERIOD_S = 60


def _job(key: str, task_type: str, seconds: float = 0.2, sleep_s: float = 0) -> Job:
    """The types that are not listed here differ only in how and where their tasks are created."""
    brief = ["step", 0.3]
    receive = ["receive", None]
    programs: dict[str, Program] = {
        "steps": [["step", seconds]] * 4,
        "threaded": [["step", seconds]] * 4,
        "parent": [brief, ["map", CHILDREN, 2, [["work", 0.2]]]],
        "sleeper": [brief, ["sleep", sleep_s], brief],
        "inbox": [receive] * len(MESSAGES),
        "chat": [receive, ["restart"]] * (len(MESSAGES) - 1) + [receive],
        "refund": [brief, ["confirm", None]],
        "large": [["attach", 100_000]],
        "paid": [["step", 1]] * 3,
        "served": [["step", seconds], brief, ["pay", seconds], brief],
    }
    program = programs.get(task_type, [["work", seconds]])
    return {"key": key, "type": task_type, "program": program, "is_paid": task_type == "paid"}


class Users:
    def __init__(
        self,
        service: Service,
        *,
        has_commands: bool,
        has_restarts: bool,
        hosts_of_majority: Sequence[str],
        tick_s: int,
    ) -> None:
        self.service = service
        self._mix = {
            **MIX,
            "command": MIX["command"] if has_commands else 0,
            "chat": MIX["chat"] if has_restarts else 0,
            "served": MIX["served"] if hosts_of_majority else 0,
        }
        self._hosts_of_majority = list(hosts_of_majority)
        self._tick_s = tick_s
        self._arrivals = service.dice("arrivals")
        self._numbers = itertools.count()
        self.note = service.note
        #: The ids of the board's items, by name, since those items move.
        self.ids: dict[str, str] = {}
        #: The keys of the tasks for whose results a user waits.
        self.awaited: set[str] = set()
        self._limit_usd = 0.0
        self._schedule = ""

    async def set_up(self) -> None:
        for swarm in REGIONAL_SWARMS:
            await self._create(swarm, "swarm", region=swarm.rpartition("/")[2])
        for swarm in (CHILDREN, PAID, RATED, SERVED, CRON):
            await self._create(swarm, "swarm")
        await self._create(VAULT, "swarm", exclusive="always")
        await self._create(BOARD, "folder")
        for name in FOLDERS:
            self.ids[name] = await self._create(f"{BOARD}/{name}", "folder")
        for name in CARDS:
            self.ids[name] = await self._create(f"{BOARD}/{name}", "project")
        call = self.service.founder.call
        await call("set_rate", RATED, f"{RATE_STARTS}/{RATE_PERIOD_S}s")
        # A handler starts a little after its claim.
        limit = {"starts": RATE_STARTS, "period_s": RATE_PERIOD_S, "lateness_s": 3}
        self.note("rate", **limit, jobs=JOBS, type="rated")
        if names := self._hosts_of_majority:
            await call("set_majority", SERVED, names)
            self.note("ack", what="hosts", host=FOUNDER, key=ALL, names=names)
            self.note("majority", type="served")
        cron = CRON_OF_TICK[self._tick_s]
        trigger = await call("schedule", cron, "tick {date} {time}", under=CRON, key="tick")
        self._schedule = trigger["id"]
        self.note("schedule", wall=time.time(), tick_s=self._tick_s)
        await self.service.ask_founder("wait_synced")
        self.service.spawn(self._approve())

    async def start(self, *, actions_per_s: float) -> None:
        """Act for as long as the service `is_loaded`."""
        await self._raise_budget(RAISE_USD)
        for activity in (self._arrive(actions_per_s), self._pay(), self._prune()):
            self.service.spawn(activity)

    async def wind_down(self) -> None:
        """End the schedule, and allow the remaining tasks all that they cost."""
        self.note("schedule", wall=time.time())
        await self.service.ask_founder("archive", self._schedule)
        await self._raise_budget(100)

    async def _create(self, path: str, kind: str, **fields: str) -> str:
        parent, _, name = path.rpartition("/")
        item = await self.service.founder.call(
            "create", name, kind=kind, under=parent or None, key=name, set=fields
        )
        return item["id"]

    async def _arrive(self, actions_per_s: float) -> None:
        dice = self._arrivals
        while await self.service.pause(dice.expovariate(actions_per_s)):
            [action] = dice.choices(list(self._mix), list(self._mix.values()))
            key = f"{action}{next(self._numbers)}"
            if action == "edit":
                self.service.spawn(self._edit(key))
            elif action == "batch":
                self.service.spawn(self._map(key))
            elif action == "rated":
                # A burst, since single tasks would stay below the rate.
                for number in range(2 * RATE_STARTS + 1):
                    self.service.spawn(self.submit(f"{key}.{number}", action, seconds=0.2))
            else:
                self.service.spawn(self.submit(key, action))

    async def submit(self, key: str, task_type: str, *, seconds: float | None = None) -> None:
        """Create a task, perhaps meddle with it, and wait for its result."""
        dice = self.service.dice(key)
        sleep_s = dice.randint(5, 40)
        job = _job(key, task_type, seconds or dice.choice([0.2, 1, 2, 4]), sleep_s)
        parent = PARENT_OF_TYPE.get(task_type) or dice.choice(REGIONAL_SWARMS)
        self.awaited.add(key)
        creations = await self._create_task(job, parent, dice)
        for host, task in creations:
            self.note("ack", what="task", host=host.name, key=key, task=task["id"])
        if creations:
            host, task = creations[0]
            if task_type in {"inbox", "chat"}:
                for message in MESSAGES:
                    self.service.spawn(self._send(key, task["id"], message))
            if dice.random() < 0.15:
                self.service.spawn(self._meddle(key, task["id"], parent))
            await self._collect(key, task["id"], host)
        self.awaited.discard(key)

    async def _create_task(self, job: Job, parent: str, dice: Random) -> list[tuple[Member, Any]]:
        """Return the host and the reply of each call that has succeeded."""
        key = job["key"]
        if job["type"] == "exclusive":
            # Only a task without a key is exclusive. A repeated call would make a second task.
            host = await self.service.client(dice)
            with suppress(CallFailed):
                return [(host, await host.call("create", key, under=parent, input=job))]
            return []
        copies = 2 if dice.random() < 0.15 else 1
        calls = [
            self.service.insist(dice, "create", key, under=parent, input=job, key=key)
            for _ in range(copies)
        ]
        return await asyncio.gather(*calls)

    async def _collect(self, key: str, task: str, host: Member) -> None:
        """Wait for the result, mostly where the task was created, and elsewhere if that fails."""
        dice = self.service.dice(f"{key} result")
        if dice.random() < 0.4:
            # As behind a load balancer. The task may not have arrived there yet.
            host = await self.service.client(dice)
        while True:
            try:
                result = await host.call("result", task, 100, wait_s=120)
            except CallFailed as failure:
                if failure.kind in {"TaskFailed", "Pruned"}:
                    self.note("no_result", key=key, why=str(failure))
                    return
            else:
                self.note("result", key=key, host=host.name, digest=digest(result))
                return
            await asyncio.sleep(10)
            host = await self.service.client(dice)

    async def _send(self, key: str, task: str, message: str) -> None:
        dice = self.service.dice(f"{key} {message}")
        await asyncio.sleep(dice.uniform(0, 25))
        copies = 2 if dice.random() < 0.3 else 1
        # A task that has ended refuses a message permanently, and a restored node for a while.
        while copies and key in self.awaited:
            host = await self.service.client(dice)
            self.note("tries", what="message", key=key, value=message)
            try:
                await host.call("send", task, message, key=message)
            except CallFailed:
                await asyncio.sleep(3)
            else:
                self.note("ack", what="message", host=host.name, key=key, value=message)
                copies -= 1

    async def _meddle(self, key: str, task: str, parent: str) -> None:
        dice = self.service.dice(f"{key} meddling")
        await asyncio.sleep(dice.uniform(0, 6))
        choice = dice.random()
        host = await self.service.client(dice)
        with suppress(CallFailed):
            if choice < 0.4:
                self.note("tries", what="cancel", key=key)
                await host.call("cancel", task)
                self.note("ack", what="cancel", host=host.name, key=key)
            elif choice < 0.7 and parent in REGIONAL_SWARMS:
                await host.call("move", task, under=dice.choice(REGIONAL_SWARMS))
            else:
                await host.call("update", task, set={"priority": dice.randint(1, 3)})

    async def _map(self, key: str) -> None:
        jobs = [_job(f"{key}.{number}", "plain") for number in range(5)]
        self.awaited.add(key)
        try:
            host, outcomes = await self.service.insist(
                self.service.dice(key),
                "map",
                jobs,
                under=REGIONAL_SWARMS[1],
                key=key,
                wait_s=120,
                give_up=("Pruned", "TaskFailed"),
            )
        except CallFailed as failure:
            self.note("no_result", key=key, why=str(failure))
        else:
            for name, (task, result) in outcomes.items():
                self.note("ack", what="task", host=host.name, key=name, task=task)
                self.note("result", key=name, host=host.name, digest=digest(result))
        self.awaited.discard(key)

    async def _edit(self, value: str) -> None:
        """Write once to an item of the board, without a retry."""
        dice = self.service.dice(value)
        card = dice.choice(CARDS)
        what = dice.choice(["labels", "labels", "comments", "comments", "move", "file"])
        host = await self.service.client(dice)
        with suppress(CallFailed):
            if what == "move":
                folders = [self.ids[name] for name in FOLDERS]
                moved = dice.choice([self.ids[card], *folders])
                await host.call("move", moved, under=dice.choice([*folders, BOARD]))
            elif what == "file":
                await host.call("attach_content", self.ids[card], value, CARD_FILE_BYTES)
            else:
                await host.call("update", self.ids[card], add={what: value})
            self.note("ack", what=what, host=host.name, card=card, value=value)

    async def _approve(self) -> None:
        """Answer confirmations on any host. The text decides, so people never disagree."""
        dice = self.service.dice("approver")
        while True:
            await asyncio.sleep(4)
            host = await self.service.client(dice)
            with suppress(CallFailed):
                for question in await host.call("questions", wait_s=10):
                    # The operator answers for the steps that run at most once.
                    if question.get("confirmation") and question["text"].startswith("Pay"):
                        text = question["text"]
                        word = "yes" if self.service.dice(text).random() < 0.7 else "no"
                        self.note("answers", text=text, word=word, host=host.name)
                        await host.call("answer", question, word, wait_s=10)

    async def _pay(self) -> None:
        while await self.service.pause(RAISE_PERIOD_S):
            await self._raise_budget(RAISE_USD)

    async def _raise_budget(self, by_usd: float) -> None:
        self._limit_usd = round(self._limit_usd + by_usd, 2)
        self.note("limit", usd=self._limit_usd)
        await self.service.ask_founder("set_budget", PAID, cost=self._limit_usd, per=BUDGET_PERIOD)

    async def _prune(self) -> None:
        while await self.service.pause(PRUNE_PERIOD_S):
            pruning = await self.service.ask_founder(
                "ask", "prune", older_than=f"{PRUNE_PERIOD_S}s", yes=True, wait_s=120
            )
            self.note("pruned", items=pruning["items"], generation=pruning["generation"])
