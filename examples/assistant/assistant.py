"""The assistant's tasks: a conversation, a refund and an erasure. Each customer is a tenant."""

import asyncio
import logging
import re
from contextlib import suppress
from dataclasses import dataclass, field

from providers import bank, model

import mesh

STOP = "/stop"
APOLOGY = "Sorry, that has failed. Please try again."
DOLLARS_PER_CHARACTER = 0.000_001
Messages = list[dict[str, str]]

app = mesh.App("Assistant")


@dataclass
class Chat:
    """What a conversation keeps when it restarts."""

    history: Messages = field(default_factory=list)
    message: str | None = None


def turn(question: str, answer: str) -> Messages:
    return [{"role": "user", "content": question}, {"role": "assistant", "content": answer}]


async def show(task: mesh.Task, messages: Messages) -> Messages:
    await task.emit(messages)
    return messages


@mesh.step(timeout="2m", retries=2)
async def reply(task: mesh.Task, chat: Chat, incoming: asyncio.Task) -> Messages:
    """Stream the reply to the chat's message, until it ends or the *incoming* message stops it."""
    prompt = [*chat.history, {"role": "user", "content": chat.message}]
    tokens = []

    async def generate() -> None:
        async for token in model(task.tenant, prompt):
            await task.emit(token)
            tokens.append(token)

    await task.emit(turn(chat.message, ""))
    generating = asyncio.create_task(generate())
    try:
        await asyncio.wait([generating, incoming], return_when=asyncio.FIRST_COMPLETED)
        if not (incoming.done() and incoming.result() == STOP):
            await generating
    finally:
        generating.cancel()
    text = "".join(tokens)
    await task.spend(DOLLARS_PER_CHARACTER * len(f"{prompt}{text}"))
    return turn(chat.message, text)


async def answer(task: mesh.Task, chat: Chat, incoming: asyncio.Task) -> Messages:
    try:
        messages = await reply(task, chat, incoming)
    except Exception:
        logging.getLogger("assistant").exception("a turn of %s has failed", task.tenant)
        return await task.step("apology", show, task, turn(chat.message, APOLOGY))
    for order in re.findall(r"REFUND (\d{1,9})\b", messages[-1]["content"]):
        await refund.submit(task, int(order), key=f"order {int(order)}")
    return messages


@app.handler(timeout="1h")
async def converse(task: mesh.Task, chat: Chat) -> None:
    await task.step("history", show, task, chat.history)  # a page that is loaded begins here
    for _ in range(10):
        # The next message is awaited during the reply, since it may be a stop.
        incoming = asyncio.create_task(task.receive(name="message"))
        try:
            if chat.message not in (None, STOP):
                chat.history = [*chat.history[-6:], *await answer(task, chat, incoming)]
            chat.message = await incoming
        finally:
            incoming.cancel()
    await task.restart(chat)


@mesh.step(once=True, name="pay {order}")
def pay(customer: str, order: int) -> str:
    return bank(customer, order)


@app.handler(timeout="10m", tenant_budget=False)
def refund(task: mesh.BlockingTask, order: int) -> str:
    """Submit it with the order as its key, so that all requests for an order find one task."""
    if task.confirm(f"Refund order {order}?", timeout="7d"):
        return pay(task.tenant, order)
    return "declined"


@app.handler(timeout="1h", retries=10)
def erase(task: mesh.BlockingTask, tenant_id: str) -> None:
    """Remove an archived tenant from every member. Only the keeper serves this handler."""
    with suppress(mesh.NotFound):
        task.mesh.ask("prune", node=tenant_id, yes=True)
        task.mesh.show(tenant_id)  # raises once the tenant is gone
        raise mesh.Snooze(5, "a pruning keeps the tasks that are still running")
