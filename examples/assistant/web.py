"""The web application. A real one signs its users in, and checks its webhooks' signatures."""

import logging
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Annotated

from assistant import Chat, app, converse, erase, refund
from fastapi import Body, FastAPI, Header
from fastapi.responses import FileResponse, JSONResponse

import mesh

Text = Annotated[str, Body(min_length=1, max_length=1000)]
m: mesh.Session


@asynccontextmanager
async def lifespan(_web: FastAPI):
    global m
    async with mesh.connect() as m:
        yield


web = FastAPI(lifespan=lifespan)


@web.exception_handler(mesh.MeshError)
async def refuse(_request, error: mesh.MeshError) -> JSONResponse:
    may_repeat = error.retryable or isinstance(error, mesh.Unknown)
    # The error names tasks and machines, which are none of a customer's business.
    logging.getLogger("assistant").warning("a request is refused: %s", error.message)
    return JSONResponse({"detail": "Sorry, that is not possible now."}, 503 if may_repeat else 409)


@web.get("/")
async def page() -> FileResponse:
    return FileResponse(Path(__file__).with_name("page.html"))


async def conversation(customer: str, chat: str) -> str:
    """Return the conversation's task, which its first use creates."""
    return await converse.submit(m, Chat(), tenant=customer, key=chat)


@web.post("/customers/{customer}/chats/{chat}")
async def say(customer: str, chat: str, text: Text, key: Text) -> None:
    await m.send(await conversation(customer, chat), {"key": key, "content": text}, key=key)


@web.post("/customers/{customer}/chats/{chat}/stops/{key}")
async def stop(customer: str, chat: str, key: str) -> None:
    """Stop the reply to the message with this key, and no later one."""
    await m.send(await conversation(customer, chat), {"stop": key}, key=f"stop {key}")


@web.get("/customers/{customer}/chats/{chat}")
async def listen(customer: str, chat: str, last_event_id: Annotated[str, Header()] = "part"):
    return await m.stream_response(await conversation(customer, chat), after=last_event_id)


@web.delete("/customers/{customer}/chats/{chat}")
async def cancel(customer: str, chat: str) -> None:
    await m.cancel(await conversation(customer, chat))


@web.post("/customers/{customer}/returns/{order}")
async def returned(customer: str, order: int) -> str:
    """Take the warehouse's webhook, which may come several times and to several hosts."""
    return await refund.submit(m, order, tenant=customer, key=f"order {order}")


@web.get("/customers/{customer}")
async def overview(customer: str) -> dict:
    tenant = await m.tenant(app.path, customer)
    refunds = await m.list(under=tenant, handler="refund", status="completed")
    return {
        "cost": tenant["usage"]["cost_usd"],
        "why": tenant["why"],
        "refunds": [await m.result(task) for task in refunds],
        "questions": await m.questions(under=tenant),
    }


@web.post("/customers/{customer}/questions/{question}")
async def decide(customer: str, question: str, text: Text, employee: Text) -> bool:
    """Return whether this is the answer. A colleague may have been faster."""
    # Only this customer's questions can be answered here.
    for asked in await m.questions(under=await m.tenant(app.path, customer)):
        if asked["id"] == question:
            with suppress(mesh.Precondition):
                await m.answer(asked, text, by=employee)
                return True
    return False


@web.delete("/customers/{customer}")
async def forget(customer: str) -> str:
    tenant = await m.tenant(app.path, customer)
    await m.archive(tenant)
    return await erase.submit(m, tenant.id, key=tenant.id)
