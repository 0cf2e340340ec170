"""
A shop whose programs pay in many ways, at a bank without idempotency keys.

A job has a `key`, a `program` and perhaps a `refund`, which is the program of its `on_failure`.
Each payment of a program is for one *order*, such as `<O1.2.0#1>`, which is the same whichever task
the mesh makes for it. The ledger gets what the bank has seen, and the receipts with which handlers
have gone on.
"""

from __future__ import annotations

import asyncio
import contextvars
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import make_dataclass
from functools import partial
from typing import Any

import mesh
from tests.judging.programs import PLANNED, Declined, Job, Program, Worker, drive, finished

#: A call can be refused, lose its request or its reply, or pay and then raise `mesh.Fail`.
MISHAPS = ("declined", "dropped", "lost", "fails")
#: How long a handler waits for a call before it pays in another way.
PATIENCE_S = 2


def order_of(key: str, at: int) -> str:
    return f"<{key}#{at}>"


def orders_in(key: str, program: Program) -> list[str]:
    return [order_of(key, at) for at, (name, *_) in enumerate(program) if name == "pay"]


class Checkout:
    """One call of the shop's *handler*, or of its `on_failure`."""

    def __init__(self, worker: Worker, handler: Any, task: Any, job: Job) -> None:
        self.worker = worker
        self.handler = handler
        self.task = task
        self.job = job
        self.is_threaded = isinstance(task, mesh.BlockingTask)
        self.name = worker.next_name()
        self.at = job.get("at", 0)

    def note(self, event: str, **facts: Any) -> None:
        self.worker.ledger.note(event, run=self.name, key=self.job["key"], **facts)

    async def follow_program(self) -> str:
        """Return the run's name, so that no two runs have the same result."""
        while self.at < len(self.job["program"]):
            method, *arguments = self.job["program"][self.at]
            await getattr(self, method)(*arguments)
            self.at += 1
        return self.name

    # The instructions.

    async def pay(self, way: str, seconds: float, mishap: str | None) -> None:
        payment = Payment(self, order_of(self.job["key"], self.at), seconds, mishap)
        await getattr(payment, way)()

    async def think(self, seconds: float) -> None:
        """Spend time outside any step."""
        await pause(seconds, is_threaded=self.is_threaded)

    async def children(self, how: str, count: int, program: Program, refund: Program) -> None:
        """New code passes other inputs for the same work."""
        release = {"release": 2} if self.worker.is_new and how == "changing_map" else {}
        jobs = [release | it for it in self._jobs(count, program, refund)]
        await self._hand_out(how, await finished(self.task.step(f"list{self.at}", lambda: jobs)))

    async def stamped_children(self, count: int, program: Program, refund: Program) -> None:
        """Each run passes other inputs, as if it read a clock outside any step."""
        jobs = self._jobs(count, program, refund)
        await self._hand_out("map", [it | {"stamp": self.name} for it in jobs])

    def _jobs(self, count: int, program: Program, refund: Program) -> list[Job]:
        return [
            {"key": f"{self.job['key']}.{self.at}.{it}", "program": program, "refund": refund}
            for it in range(count)
        ]

    async def _hand_out(self, how: str, jobs: list[Job]) -> None:
        try:
            if how.endswith("map"):
                await finished(self.handler.map(self.task, jobs))
            else:
                for job in jobs:
                    await finished(getattr(self.handler, how)(self.task, job))
        except mesh.TaskFailed:
            raise mesh.Fail(PLANNED) from None

    async def restart(self) -> None:
        await finished(self.task.restart(self.job | {"at": self.at + 1}))

    async def fail(self) -> None:
        """Fail the task, but not again after a redrive."""
        if self.is_first_time(f"{self.job['key']} {self.at}"):
            raise mesh.Fail(PLANNED)

    def is_first_time(self, place: str) -> bool:
        is_first = place not in self.worker.planned
        self.worker.planned.add(place)
        return is_first


async def pause(seconds: float, *, is_threaded: bool) -> None:
    await finished((time.sleep if is_threaded else asyncio.sleep)(seconds))


class Payment:
    """The ways to pay one *order*. Its first call lasts *seconds*, and has the *mishap*."""

    WAYS = (
        *("by_text", "by_object", "by_dataclass", "by_method", "to_two_accounts"),
        *("with_fallback", "with_timeout", "in_group", "in_thread", "beside_a_thread"),
    )

    def __init__(self, checkout: Checkout, order: str, seconds: float, mishap: str | None) -> None:
        self.checkout = checkout
        self.order = order
        self.seconds = seconds
        self.mishap = mishap
        self.is_threaded = checkout.is_threaded

    async def by_text(self) -> None:
        await self._accept(self._step("pay {order}")(self.order))

    async def by_object(self) -> None:
        order = type("Order", (), {"id": self.order})()
        await self._accept(self._step("pay {order.id}")(order))

    async def by_dataclass(self) -> None:
        """New code has a further field."""
        fields = {"id": self.order} | ({"currency": "EUR"} if self.checkout.worker.is_new else {})
        order = make_dataclass("Order", list(fields))(**fields)
        await self._accept(self._step("pay {order.id}")(order))

    async def by_method(self) -> None:
        await self._accept(self._account("al").share(self.order), "al")

    async def to_two_accounts(self) -> None:
        """Each account is paid under the same name, from a step of its own."""

        async def share(owner: str) -> str:
            return await finished(self._account(owner).share(self.order))

        tool = (lambda owner: drive(share(owner))) if self.is_threaded else share
        for owner in ("al", "bo"):
            await self._accept(self.checkout.task.step(f"{self.order} {owner}", tool, owner), owner)

    async def with_fallback(self) -> None:
        try:
            await self.by_text()
        except mesh.Fail:
            self.checkout.note("falls_back", order=self.order)
            await self._by_voucher()
        except Exception:  # noqa: BLE001 - as a careless handler does
            await self._by_voucher()

    async def with_timeout(self) -> None:
        if self.is_threaded:
            await self.with_fallback()
            return
        try:
            await asyncio.wait_for(self.by_text(), PATIENCE_S)
        except TimeoutError:
            await self._by_voucher()

    async def in_group(self) -> None:
        """The first time, another branch raises during the call."""

        async def stumble() -> None:
            if self.checkout.is_first_time(f"{self.order} branch"):
                await asyncio.sleep(self.seconds / 2 + 0.1)
                raise RuntimeError(PLANNED)

        if self.is_threaded:
            await self.in_thread()
            return
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self.by_text())
                group.create_task(stumble())
        except* RuntimeError:
            raise RuntimeError(PLANNED) from None

    async def in_thread(self) -> None:
        await self._accept(self._from_thread(None))

    async def beside_a_thread(self) -> None:
        """Stop waiting for a call that cannot be cancelled, and go on without it."""
        with suppress(TimeoutError):
            await self._accept(self._from_thread(PATIENCE_S))

    async def _from_thread(self, timeout_s: float | None) -> str:
        call = partial(self._step("pay {order}", is_threaded=True), self.order)
        if not self.is_threaded:
            return await asyncio.wait_for(asyncio.to_thread(call), timeout_s)
        pool = ThreadPoolExecutor(1)
        try:
            return pool.submit(contextvars.copy_context().run, call).result(timeout_s)
        finally:
            pool.shutdown(wait=False)

    async def _by_voucher(self) -> None:
        await self._accept(self._step("voucher {order}")(self.order))

    async def _accept(self, receipt: Any, account: str = "") -> None:
        value = await finished(receipt)
        self.checkout.note("accepts", order=self.order, account=account, value=value)

    def _step(self, name: str, *, is_threaded: bool = False) -> Callable[..., Any]:
        is_threaded |= self.is_threaded

        async def pay(order: Any) -> str:
            return await self._call_bank("", is_threaded=is_threaded)

        def pay_in_thread(order: Any) -> str:
            return drive(pay(order))

        return _once(name)(pay_in_thread if is_threaded else pay)

    def _account(self, owner: str) -> Any:
        call_bank = partial(self._call_bank, is_threaded=self.is_threaded)

        async def share(self: Any, order: str) -> str:
            return await call_bank(self.owner)

        def share_in_thread(self: Any, order: str) -> str:
            return drive(share(self, order))

        method = _once("share {order}")(share_in_thread if self.is_threaded else share)
        account = type("Account", (), {"share": method})()
        account.owner = owner
        return account

    async def _call_bank(self, account: str, *, is_threaded: bool) -> str:
        checkout = self.checkout
        is_first = checkout.is_first_time(self.order)
        mishap = self.mishap if is_first else None
        if mishap == "declined":
            raise Declined(PLANNED)
        receipt = checkout.worker.next_name()
        facts = {"order": self.order, "account": account, "receipt": receipt}
        checkout.note("calls", **facts)
        await pause(self.seconds if is_first else 0.5, is_threaded=is_threaded)
        if mishap is not None:
            raise (mesh.Fail if mishap == "fails" else ConnectionError)(PLANNED)
        checkout.note("returns", **facts)
        return receipt


def _once(name: str) -> Callable[..., Any]:
    return mesh.step(name=name, once=True, no_effect=Declined, retries=1)
