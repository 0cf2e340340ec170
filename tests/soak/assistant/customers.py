"""The customers, their warehouse and the support staff. They reach the example only over HTTP."""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from contextlib import suppress
from random import Random
from typing import Any

import httpx
from attrs import define, field

from tests.soak.assistant.lab import ExampleLab
from tests.soak.assistant.outside import END
from tests.soak.assistant.transcript import Transcript

APOLOGY = "Sorry, that has failed. Please try again."
#: A cancellation withdraws a reply that is not stored yet, which a fault can delay for minutes.
LEAVE_AFTER_S = 150
#: A call that is on its way to the bank arrives within this time, or never.
LOOK_AGAIN_S = 45
#: Every fifth visit is to one of this many customers, whose conversations therefore restart.
REGULARS = 5


@define(eq=False)
class Chat:
    customer: str
    name: str
    transcript: Transcript = field(factory=Transcript)
    is_busy: bool = False

    @property
    def path(self) -> str:
        return f"/customers/{self.customer}/chats/{self.name}"

    def has_reply(self, question: str) -> bool:
        turns = self.transcript.turns
        return any(asked == question and text.endswith((END, APOLOGY)) for asked, text in turns)


class Customers:
    def __init__(self, lab: ExampleLab, client: httpx.AsyncClient, count: int) -> None:
        self.lab = lab
        self.client = client
        self.names = [f"customer{number}" for number in range(count)]
        self.chats: dict[str, Chat] = {}
        #: How often the bank has refunded each order.
        self.payments = Counter[int]()
        #: The turns and refunds that have not ended.
        self.waiting: set[asyncio.Task[None]] = set()
        self._dice = lab.dice("hosts")
        self._numbers = itertools.count(1)

    async def visit(self, visits_per_s: float) -> None:
        """Let every customer come in turn, and the regulars more often."""
        dice = self.lab.dice("visits")
        others = itertools.cycle(self.names)
        while await self.lab.pause(dice.expovariate(visits_per_s)):
            is_regular = dice.random() < 0.2
            customer = dice.choice(self.names[:REGULARS]) if is_regular else next(others)
            if customer not in self.chats:
                self.chats[customer] = Chat(customer, f"chat{next(self._numbers)}")
            if not (chat := self.chats[customer]).is_busy:
                chat.is_busy = True
                self._begin(self._turn(chat, dice))

    def _begin(self, activity: Any) -> None:
        task = self.lab.spawn(activity)
        self.waiting.add(task)
        task.add_done_callback(self.waiting.discard)

    async def _turn(self, chat: Chat, dice: Random) -> None:
        number = next(self._numbers)
        wants_refund = dice.random() < 0.1
        question = f"REFUND {number}" if wants_refund else f"Question {number}"
        self.lab.note("asks", customer=chat.customer, chat=chat.name, question=question)
        # A client that has missed the response sends its message again, perhaps to another host.
        for _ in range(dice.choice([1, 1, 1, 2])):
            await self._insist("POST", chat.path, {"text": question, "key": str(number)})
        if wants_refund:
            self._begin(self._refund(chat.customer, number))
        await self._read(chat, question)
        self.lab.note("reads", question=question)
        if chat.customer not in self.names[:REGULARS] and dice.random() < 0.3:
            del self.chats[chat.customer]
            self._begin(self._leave_later(chat))
        chat.is_busy = False

    async def _leave_later(self, chat: Chat) -> None:
        await self.lab.pause(LEAVE_AFTER_S)
        if self.lab.is_loaded:
            await self.leave(chat)
        else:
            self.chats[chat.name] = chat

    async def leave(self, chat: Chat) -> None:
        """Cancel a conversation, read it to its end, and note what the page then shows."""
        await self._insist("DELETE", chat.path)
        await self._read(chat, None)
        self.lab.note("page", chat=chat.name, turns=chat.transcript.turns)

    async def _read(self, chat: Chat, question: str | None) -> None:
        """Follow the stream, on any host, until the reply to *question* or the stream has ended."""
        while True:
            host = await self.lab.client(self._dice)
            headers = {"Last-Event-ID": chat.transcript.cursor}
            with suppress(httpx.HTTPError):
                async with self.client.stream("GET", host.url + chat.path, headers=headers) as got:
                    async for line in got.raise_for_status().aiter_lines():
                        chat.transcript.take(line)
                        if question and chat.has_reply(question):
                            return
                if not question:
                    return
            await asyncio.sleep(2)

    async def _refund(self, customer: str, order: int) -> None:
        """Send an order's webhook to every host, and answer on every host until it is paid."""
        self.lab.note("returns", customer=customer, order=order)
        path = f"/customers/{customer}"
        webhook = f"{path}/returns/{order}"
        await asyncio.gather(
            *(self._try(host, "POST", webhook) for host in self.lab.hosts.values())
        )
        await self._insist("POST", webhook)
        while not (self.payments[order] and await self._has_ended(customer, order)):
            await asyncio.sleep(4)
            hosts = self.lab.running_hosts()
            await asyncio.gather(*(self._decide(host, path, order) for host in hosts))

    async def _has_ended(self, customer: str, order: int) -> bool:
        task = await self._insist("POST", f"/customers/{customer}/returns/{order}")
        _, shown = await self.lab.insist(self._dice, "stage", task, wait_s=10)
        return shown in ("done", "pruned")

    async def _decide(self, host: Any, path: str, order: int) -> None:
        overview = await self._try(host, "GET", path)
        for question in overview.json()["questions"] if overview else []:
            if question["text"] == f"Refund order {order}?":
                text = "yes"
            elif f"'pay {order}'" not in question["text"]:
                continue
            elif question.get("repeat"):
                # The outcome of a call is unknown, so the employee asks the bank.
                await asyncio.sleep(0 if self.payments[order] else LOOK_AGAIN_S)
                text = "no" if self.payments[order] else "repeat"
                self.lab.note("looks_up", order=order, question=question["text"], answer=text)
            else:
                text = "receipt"
            answer = {"text": text, "employee": f"support at {host.name}"}
            await self._try(host, "POST", f"{path}/questions/{question['id']}", answer)

    async def _try(self, host: Any, method: str, path: str, body: Any = None) -> Any:
        """Return the response if it is a success, and otherwise None."""
        with suppress(httpx.TransportError):
            response = await self.client.request(method, host.url + path, json=body)
            if response.is_success:
                return response
            status = response.status_code
            host.note("refusal", method=method, path=path, status=status, said=response.text[:300])
        return None

    async def _insist(self, method: str, path: str, body: Any = None) -> Any:
        while True:
            host = await self.lab.client(self._dice)
            if response := await self._try(host, method, path, body):
                return response.json()
            await asyncio.sleep(2)
