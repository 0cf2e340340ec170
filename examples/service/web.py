"""The service's web application: `python -m uvicorn web:app`. It only creates and reads tasks."""

import asyncio
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import telemetry  # noqa: F401 - it sets the tracer provider
from fastapi import FastAPI, HTTPException, Request

import mesh


@asynccontextmanager
async def lifespan(_app: FastAPI):
    async with mesh.connect() as m:
        await m.schedule(
            "0 3 * * *", "Nightly digest", under="/Documents", key="digest", overlap=False
        )
        yield {"m": m}


app = FastAPI(lifespan=lifespan)


@app.post("/documents/{name}", status_code=202)
async def upload(name: str, region: str, request: Request) -> dict:
    """Create the document's task. A client that repeats its request gets the same task."""
    with TemporaryDirectory() as folder:
        path = Path(folder, "upload")
        await asyncio.to_thread(path.write_bytes, await request.body())
        task = await request.state.m.create(
            name,
            under="/Documents",
            key=f"document {name}",
            input={"name": name},
            attach=path,
            timeout="15m",
            set={"region": region},
        )
    return {"id": task.id}


@app.get("/documents/{name}")
async def status(name: str, request: Request) -> dict:
    m = request.state.m
    try:
        task = await m.show(f"/Documents/{name}")
    except mesh.NotFound:
        raise HTTPException(404) from None
    return {"stage": task.stage, "result": await m.result(task) if task.stage == "done" else None}


@app.post("/webhooks/scanner")
async def scanned(event: dict, request: Request) -> dict:
    """Pass the virus scanner's verdict on. A real route checks the sender's signature first."""
    task = f"/Documents/{event['document']}"
    try:
        return {"is_new": await request.state.m.send(task, event, key=event["id"])}
    except mesh.NotFound:
        raise HTTPException(404) from None
    except mesh.Precondition:
        raise HTTPException(409, "the task has ended") from None
