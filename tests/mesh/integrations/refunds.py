"""An agent that refunds an order, and the check that it did so once."""

import asyncio

from tests.mesh.integrations.model import ANY_AMOUNT, REFUND, call

REFUNDED = ["order 17 is paid", "order 18 is paid", "refunded"]


def refund_of(order):
    return call("refund", order=order, amount=ANY_AMOUNT)


def handler_of(agent, entry="run", prompt=REFUND):
    async def run(task):
        return await agent.run(prompt)

    async def stream(task):
        return await agent.stream(prompt)

    async def thread(task):
        return await asyncio.to_thread(agent.run_sync, prompt)

    return {
        "run": run,
        "stream": stream,
        "thread": thread,
        "sync": lambda _: agent.run_sync(prompt),
        "lambda": lambda _: agent.run(prompt),
        "own_loop": lambda _: asyncio.run(agent.stream(prompt)),
    }[entry]


def assert_one_refund(desk, paid=3):
    assert (desk.model.paid, sorted(desk.look_ups)) == (paid, [17, 18])
    assert len(desk.questions) == 1 and desk.refunds == desk.questions
