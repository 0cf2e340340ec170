"""The assistant's tasks: a conversation, a refund and an erasure. Each customer is a tenant."""

import asyncio
import json
import logging
import re
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass, field

from providers import bank, model

import mesh

APOLOGY = "Sorry, that has failed. Please try again."
CUT = {"role": "notice", "content": "Earlier messages are no longer kept."}
DOLLARS_PER_CHARACTER = 0.000_001
#: The input of a restart takes 64,000 bytes.
HISTORY_BYTES_MAX = 40_000
Message = dict[str, str]
Messages = list[Message]

app = mesh.App("Assistant")


@dataclass
class Chat:
    """What a conversation keeps when it restarts."""

    history: Messages = field(default_factory=list)
    is_cut: bool = False

    def add(self, messages: Messages) -> None:
        self.history = [*self.history, *messages]
        while len(json.dumps(self.history)) > HISTORY_BYTES_MAX:
            self.history = self.history[2:]
            self.is_cut = True


def turn(question: Message, answer: str) -> Messages:
    return [{"role": "user", **question}, {"role": "assistant", "content": answer}]


async def show(task: mesh.Task, messages: Messages) -> Messages:
    await task.emit(messages)
    return messages


async def end(task: mesh.Task, messages: Messages) -> Messages:
    """Tell the page that no further token follows."""
    await task.emit([])
    return messages


@mesh.step(timeout="2m", retries=2)
async def reply(
    task: mesh.Task, earlier: Messages, question: Message, stop: asyncio.Event
) -> Messages:
    """Stream the reply to a question, until it ends or is stopped."""
    asked, _ = turn(question, "")
    prompt = [{"role": it["role"], "content": it["content"]} for it in [*earlier, asked]]
    tokens = []

    async def generate() -> None:
        async for token in model(task.tenant, prompt):
            await task.emit(token)
            tokens.append(token)

    await task.emit(turn(question, ""))
    if stop.is_set():
        return await end(task, turn(question, ""))
    generating = asyncio.create_task(generate())
    stopping = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait([generating, stopping], return_when=asyncio.FIRST_COMPLETED)
        if not stop.is_set():
            await generating
    finally:
        generating.cancel()
        stopping.cancel()
    text = "".join(tokens)
    await task.spend(DOLLARS_PER_CHARACTER * len(f"{prompt}{text}"))
    return await end(task, turn(question, text))


async def answer(task: mesh.Task, chat: Chat, question: Message, stop: asyncio.Event) -> Messages:
    try:
        messages = await reply(task, chat.history[-8:], question, stop)
    except Exception:
        logging.getLogger("assistant").exception("a turn of %s has failed", task.tenant)
        return await task.step("apology", show, task, turn(question, APOLOGY))
    for order in re.findall(r"REFUND (\d{1,9})\b", messages[-1]["content"]):
        await refund.submit(task, int(order), key=f"order {int(order)}")
    return messages


async def read(task: mesh.Task, questions: asyncio.Queue, stops: dict[str, asyncio.Event]) -> None:
    """Read ahead of the replies, so that a stop overtakes the questions that wait."""
    count = 0
    while (message := await task.receive(name="message")) != {"answered": count}:
        if "stop" in message:
            stops[message["stop"]].set()
        elif "content" in message:
            count += 1
            questions.put_nowait(message)
    questions.put_nowait(None)


@mesh.step
async def end_reading(task: mesh.Task, answered: int) -> None:
    """End `read`, unless a question waits. A message does that at the same point in each replay."""
    await task.mesh.send(task.address, {"answered": answered}, key=f"{task.id} {answered}")


@app.handler(timeout="1h")
async def converse(task: mesh.Task, chat: Chat) -> None:
    # A page that is loaded begins here.
    await task.step("history", show, task, [CUT, *chat.history] if chat.is_cut else chat.history)
    questions = asyncio.Queue()
    stops = defaultdict(asyncio.Event)
    answered = 0
    async with asyncio.TaskGroup() as group:
        group.create_task(read(task, questions, stops))
        while question := await questions.get():
            chat.add(await answer(task, chat, question, stops[question["key"]]))
            answered += 1
            if answered >= 10:
                await end_reading(task, answered)
    await task.restart(chat)


@mesh.step(once=True, name="pay {order}")
def pay(customer: str, order: int) -> str:
    return bank(customer, order)


@app.handler(timeout="10m", tenant_budget=False)
def refund(task: mesh.BlockingTask, order: int) -> str:
    """Submit it with the order as its key, so that all requests for an order find one task."""
    if not task.confirm(f"Refund order {order}?", timeout="7d"):
        return f"Your refund of order {order} has been declined."
    receipt = pay(task.tenant, order)
    return f"Your refund of order {order} has been paid: {receipt}"


@app.handler(timeout="1h", retries=10)
def erase(task: mesh.BlockingTask, tenant_id: str) -> None:
    """Remove an archived tenant from every member. Only the keeper serves this handler."""
    with suppress(mesh.NotFound):
        task.mesh.ask("prune", node=tenant_id, yes=True)
        task.mesh.show(tenant_id)  # raises once the tenant is gone
        raise mesh.Snooze(5, "a pruning keeps the tasks that are still running")
