"""
What a user would deploy: a node with a worker and clients, or a worker that shares a node.

The first line of standard input has the settings. Each further line is a call, whose reply goes to
standard output with the same `id`. The program loads the mesh before it reads its settings, so the
lab can keep one ready, and a restart is quick on a busy machine too.
"""

from __future__ import annotations

import asyncio
import json
import logging
import sys
import time
from pathlib import Path
from typing import Any

from mesh import connect, init, join
from tests.judging.ledger import Ledger
from tests.judging.programs import Worker
from tests.soak.handlers import Client, reply, serve
from tests.soak.service import FOUNDER

LINE_BYTES_MAX = 1 << 26
#: The `id` of the line that says that the session is open.
READY = 0
STALL_S_MIN = 1.5


class Program:
    def __init__(self, settings: dict[str, Any]) -> None:
        self.settings = settings
        self.ledger = Ledger(Path(settings["out"])).stamped(
            host=settings["host"], life=settings["life"]
        )
        self.clock_offset_s = settings["clock_offset_s"]
        self._activities: set[asyncio.Task[None]] = set()
        real_time_ns = time.time_ns
        time.time_ns = lambda: real_time_ns() + int(self.clock_offset_s * 1e9)
        time.time = lambda: time.time_ns() / 1e9

    async def run(self) -> None:
        async with self._open_session() as session:
            client = Client(session)
            if self.settings["life"] == f"{FOUNDER}.1":
                await client.create_folders()
            self._spawn(self._note_stalls())
            self._spawn(self._take_calls(client))
            print(json.dumps({"id": READY}), flush=True)
            await serve(session, Worker(self.ledger, self.settings["life"]), self.settings["host"])

    def _open_session(self) -> Any:
        node = self.settings.get("node")
        if node is None:
            return connect()
        if self.settings["host"] == FOUNDER:
            return init(**node)
        return join(self.settings["ticket"], **node)

    def _spawn(self, activity: Any) -> None:
        task = asyncio.create_task(activity)
        self._activities.add(task)
        task.add_done_callback(self._activities.discard)

    async def _note_stalls(self) -> None:
        while True:
            due_s = time.monotonic() + 0.5
            await asyncio.sleep(0.5)
            late_s = time.monotonic() - due_s
            if late_s > STALL_S_MIN:
                self.ledger.note("stall", seconds=round(late_s, 1))

    async def _take_calls(self, client: Client) -> None:
        reader = asyncio.StreamReader(LINE_BYTES_MAX)
        protocol = asyncio.StreamReaderProtocol(reader)
        await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
        while line := await reader.readline():
            self._spawn(self._reply(client, json.loads(line)))

    async def _reply(self, client: Client, call: dict[str, Any]) -> None:
        answer = await reply(call, self, client, client.session)
        print(json.dumps({"id": call["id"], **answer}, default=str), flush=True)

    async def shift_clock(self, offset_s: float) -> None:
        self.clock_offset_s = offset_s


if __name__ == "__main__":
    logging.basicConfig(format="%(asctime)s %(levelname)s %(message)s")
    # Unbuffered, so that no call is read along with the settings.
    if first_line := sys.stdin.buffer.raw.readline():
        asyncio.run(Program(json.loads(first_line)).run())
