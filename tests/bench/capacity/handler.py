"""
The Python agents of the mode `serve`, in a process that imports the version under test.

    python -m tests.bench.capacity.handler --home HOME PROJECT JOBS FOLDER

Each task waits for a model, attaches a transcript, reports its cost and returns a kilobyte.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import mesh
from tests.bench.capacity.workload import KILOBYTE, LOG_BYTES, text


async def serve(home: str, project: str, jobs: int, folder: Path) -> None:
    async with mesh.connect(home=home) as session:

        async def handle(task: mesh.Task) -> dict[str, str]:
            with (folder / "starts").open("a") as starts:
                starts.write("\n")
            await asyncio.sleep(task.input["seconds"])
            transcript = folder / f"{task.id}.txt"
            transcript.write_text(f"{task.id} {text(LOG_BYTES)}")
            await session.attach(task.id, transcript, name="transcript.txt")
            transcript.unlink()
            await task.spend(cost=0.002, last=True)
            return {"text": text(KILOBYTE - 12)}

        await session.serve(handle, under=project, jobs=jobs)


if __name__ == "__main__":
    _, path, under, count, scratch = sys.argv[1:]
    asyncio.run(serve(path, under, int(count), Path(scratch)))
