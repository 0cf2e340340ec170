"""The service's web application: `python -m uvicorn web:app`. It only creates and reads tasks."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import telemetry
from documents import Upload, digest, review
from fastapi import FastAPI, HTTPException, Request

import mesh


@asynccontextmanager
async def lifespan(_app: FastAPI):
    async with mesh.connect() as m:
        await digest.schedule(m, "0 3 * * *", None)
        yield {"m": m}
    # After SIGTERM, uvicorn runs no exit handler, so the last spans would be lost.
    telemetry.provider.shutdown()


app = FastAPI(lifespan=lifespan)


@app.post("/documents/{name}", status_code=202)
async def upload(name: str, region: str, request: Request) -> dict:
    """Create the document's task. A client that repeats its request gets the same task."""
    m = request.state.m
    with TemporaryDirectory() as folder:
        path = Path(folder, "upload")
        await asyncio.to_thread(path.write_bytes, await request.body())
        task = await review.submit(m, Upload(name), key=name, attach=path, set={"region": region})
    return {"id": task}


async def find(m: mesh.Session, task: str) -> mesh.Worknode:
    """Return a review. A real service also checks that the task is its caller's."""
    try:
        found = await m.show(task)
    except mesh.NotFound, mesh.UsageError:
        raise HTTPException(404) from None
    if found.get("handler") != review.name:
        raise HTTPException(404)
    return found


@app.get("/reviews/{task}")
async def status(task: str, request: Request) -> dict:
    m = request.state.m
    stage = (await find(m, task)).stage
    return {"stage": stage, "result": await review.result(m, task) if stage == "done" else None}


@app.post("/webhooks/scanner")
async def scanned(event: dict, request: Request) -> dict:
    """Pass the virus scanner's verdict on. A real route checks the sender's signature first."""
    m = request.state.m
    try:
        return {"is_new": await m.send(await find(m, event["task"]), event, key=event["id"])}
    except mesh.Precondition:
        raise HTTPException(409, "the task has ended") from None
