"""
Runs the example's `main.py` unchanged, and beside it takes the lab's calls as `soak.program` does.

It also shortens the day between two daily prunings, and the pause after one that has failed.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
import runpy
import sys
import threading
from contextlib import suppress
from pathlib import Path

import httpx

from mesh import Pruned, Session, connect
from mesh.features.pruning import service as pruning
from tests.soak.program import READY, Program

EXAMPLE = Path(__file__).resolve().parents[3] / "examples/assistant"
PORT = 8000


class Calls:
    """The calls that the lab has beside those of the *session*."""

    def __init__(self, session: Session) -> None:
        self.session = session

    async def stage(self, task: str) -> str:
        try:
            return (await self.session.show(task)).stage
        except Pruned:
            return "pruned"


class Beside(Program):
    async def run(self) -> None:
        await self._wait_for_page()
        async with connect() as session:
            self._spawn(self._note_stalls())
            print(json.dumps({"id": READY}), flush=True)
            await self._take_calls(Calls(session))

    async def _wait_for_page(self) -> None:
        async with httpx.AsyncClient() as client:
            while True:
                with suppress(httpx.TransportError):
                    await client.get(f"http://127.0.0.1:{PORT}/")
                    return
                await asyncio.sleep(0.5)


def main(settings: dict) -> None:
    os.environ.update(settings["environment"], NODE_NAME=settings["host"], PORT=str(PORT))
    pruning.DAY_MS = settings["day_s"] * 1000
    pruning.RETRY_MS = pruning.DAY_MS // 4
    threading.Thread(target=asyncio.run, args=[Beside(settings).run()], daemon=True).start()
    sys.path.insert(0, str(EXAMPLE))
    runpy.run_path(str(EXAMPLE / "main.py"), run_name="__main__")


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    if first_line := sys.stdin.buffer.raw.readline():
        main(json.loads(first_line))
