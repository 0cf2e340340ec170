"""The user's code on each host: its two loops, and calls beside the session's."""

from __future__ import annotations

import asyncio
import tempfile
import traceback
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

from mesh import MeshError, NotFound
from tests.judging.programs import Job, Worker, content
from tests.soak.service import ASYNC, COMMANDS, JOBS, REGIONS, THREADS, WORK

#: The hosts of one region have the default grace. This one is shorter than some runs.
OPTIONS_BY_REGION = {"eu": {}, "us": {"grace": 5}}


async def serve(session: Any, worker: Worker, host: str) -> None:
    loop = partial(session.serve, jobs=JOBS, **OPTIONS_BY_REGION[REGIONS[host]])

    async def serve_threads() -> None:
        # A restricted guest sees this folder only once it has a grant on it.
        while True:
            with suppress(NotFound):
                await session.show(THREADS)
                break
            await asyncio.sleep(1)
        await loop(worker.handle_in_thread, under=THREADS)

    await asyncio.gather(loop(worker.handle, under=ASYNC), serve_threads())


async def reply(call: dict[str, Any], *owners: Any) -> dict[str, Any]:
    """Call the method of the first of *owners* that has it, and return the value or the error."""
    try:
        owner = next(owner for owner in owners if hasattr(owner, call["method"]))
        return {"value": await getattr(owner, call["method"])(*call["args"], **call["options"])}
    except MeshError as error:
        return {"error": type(error).__name__, "message": f"{error.message} | {error.hint}"}
    except Exception:  # noqa: BLE001 - a checker reports it
        return {"error": "Unexpected", "message": traceback.format_exc()}


class Client:
    """The calls that need more than one method of the *session*."""

    def __init__(self, session: Any) -> None:
        self.session = session

    async def create_folders(self) -> None:
        for path in (WORK, ASYNC, THREADS, COMMANDS):
            parent, _, name = path.rpartition("/")
            await self.session.create(name, kind="folder", under=parent or None, key=name)

    async def map(self, inputs: list[Job], **options: Any) -> dict[str, tuple[str, Any]]:
        outcomes = self.session.map(inputs, **options)
        return {outcome.input["key"]: (outcome.id, outcome.result) async for outcome in outcomes}

    async def attach_content(self, item: str, name: str, size: int) -> Any:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / name
            path.write_bytes(content(name, size))
            return await self.session.attach(item, path, name=name)

    async def is_file_whole(self, file: str, name: str, size: int) -> bool:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / name
            await self.session.file_get(file, path, wait=20)
            return path.read_bytes() == content(name, size)
