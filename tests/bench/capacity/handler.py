"""
The Python agents, in a process that imports the version under test.

    python -m tests.bench.capacity.handler --home HOME MODE UNDER JOBS FOLDER

Each task waits for a model, attaches a transcript, reports its cost and returns a kilobyte. In the
mode `design`, it reports its progress and the cost of each call while it waits.
"""

from __future__ import annotations

import asyncio
import sys
import time
from pathlib import Path

import mesh
from tests.bench.capacity.workload import (
    CALL_MICROS,
    CALL_TOKENS,
    DESIGN,
    KILOBYTE,
    LOG_BYTES,
    MODEL_CALLS,
    REPORT_S,
    text,
)


async def _call_models(task: mesh.Task, seconds: float) -> None:
    began_s = time.monotonic()
    for call in range(1, MODEL_CALLS + 1):
        while (share := (time.monotonic() - began_s) / seconds) < call / MODEL_CALLS:
            await task.report(int(100 * share))
            await asyncio.sleep(REPORT_S)
        await task.spend(cost=CALL_MICROS / 1e6, input_tokens=CALL_TOKENS, last=call == MODEL_CALLS)


async def serve(home: str, mode: str, under: str, jobs: int, folder: Path) -> None:
    async with mesh.connect(home=home) as session:

        async def handle(task: mesh.Task) -> dict[str, str]:
            with (folder / "starts").open("a") as starts:
                starts.write("\n")
            if mode == DESIGN:
                await _call_models(task, task.input["seconds"] or REPORT_S)
            else:
                await asyncio.sleep(task.input["seconds"])
            transcript = folder / f"{task.id}.txt"
            transcript.write_text(f"{task.id} {text(LOG_BYTES)}")
            await session.attach(task.id, transcript, name="transcript.txt")
            transcript.unlink()
            if mode != DESIGN:
                await task.spend(cost=CALL_MICROS / 1e6, last=True)
            return {"text": text(KILOBYTE - 12)}

        await session.serve(handle, under=under, jobs=jobs)


if __name__ == "__main__":
    _, path, name, subtree, count, scratch = sys.argv[1:]
    asyncio.run(serve(path, name, subtree, int(count), Path(scratch)))
