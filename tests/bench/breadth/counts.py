"""
Count the function calls of each read of class `one` at two small sizes, and fail if one grows.

Between the two counts the home gains finished tasks and tenants. Its open tasks stay the same. All
runs in virtual time, so the counts do not depend on the machine or its load. They miss the work
within an SQL statement, which `python -m tests.bench.breadth` measures.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import logging
import os
import re
import sys
import tempfile
from collections import Counter
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final
from unittest.mock import patch

import trio

from mesh.api.node_thread import NodeThread
from mesh.node.clock import wall_ms
from mesh.node.commit_thread import INSTANT_DISK
from mesh.node.node import open_node
from mesh.node.setup import init_mesh
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.testing.virtual.patches import virtual_time
from mesh.testing.virtual.turns import patiently
from tests.bench.breadth.questions import filled, reads
from tests.bench.breadth.service import add_finished, add_rest
from tests.bench.call_counts.counter import counting
from tests.bench.call_counts.loads import running
from tests.mesh.features.members import Member

#: The finished tasks at each count. The smaller home fills the longest page that is asked for.
SIZES: Final = (600, 1_800)
#: Reading a task takes hundreds of calls, and walking past its row at least two. A list may walk
#: past a sixteenth of the rows before it scans.
CALLS_PER_TASK_MAX: Final = 1.5
#: Some reads look at a bounded number of items. These bounds are lowered to below both sizes.
_BOUNDS: Final = {
    "mesh.features.query.activity.ENTRIES_MAX": 200,
    "mesh.features.query.durations._SIBLINGS_MAX": 4,
    "mesh.features.reporting.finished.incidents.LOOKED_AT_MAX": 200,
    "mesh.worknode.items.resolve.SIBLINGS_READ_MAX": 4,
    # It reads the last page of the log, whose size is part of the stored format.
    "mesh.replica.state.entry_index.EntryTable.count_since": lambda *_: 0,
}
#: The reads of the log's end get this many equal entries at both sizes.
_LAST_ENTRIES: Final = 100
#: A cache drops its oldest entries even if they are in use, so it holds all only after two reads.
_WARM_UPS: Final = 2


async def _build(node: NodeThread) -> dict[str, str]:
    async with node.connect("bench") as m:
        await add_finished(m, SIZES[0])
        return await add_rest(m, SIZES[0])


async def _grow(node: NodeThread) -> None:
    async with node.connect("bench") as m:
        await add_finished(m, SIZES[1], before=SIZES[0])


async def _prepare(home: Path, note: str) -> None:
    """End the log alike at both sizes, and take a snapshot, which moves finished tasks to disk."""
    async with open_node(home, listen=(), mdns=False, disk=INSTANT_DISK) as node:
        member = Member(Context(node, is_running=True))
        for number in range(_LAST_ENTRIES):
            await member.do("update", node=note, set=[["priority", number % 2]])
        with patch.dict(Replica.snapshot.__kwdefaults__ or {}, least=0):
            await node.seal()


async def _count(home: Path, items: Mapping[str, str], only: str) -> dict[str, Counter[str]]:
    """Return the calls of each read when it is repeated, as a page or a program does."""
    await _prepare(home, items["note"])
    calls = {}
    async with open_node(home, listen=(), mdns=False, disk=INSTANT_DISK) as node:
        member = Member(Context(node, is_running=True))
        await member.do("search", text="Rotate")  # Completes the index.
        for growth, name, text in reads():
            if growth == "one" and re.search(only, title := f"{name} {text}"):
                read = partial(member.do, name, **json.loads(filled(text, items)))
                for _ in range(_WARM_UPS):
                    await read()
                with counting() as counter:
                    await read()
                calls[title] = counter.calls()
    return calls


def main() -> int:
    parser = argparse.ArgumentParser("python -m tests.bench.breadth.counts", description=__doc__)
    parser.add_argument("--only", default="", help="a regular expression for the reads")
    options = parser.parse_args()
    logging.disable(logging.ERROR)  # The failures of `refuse` are meant.
    for name, bound in _BOUNDS.items():
        patch(name, bound).start()
    with tempfile.TemporaryDirectory(prefix="counts-") as folder, virtual_time(1), patiently():
        home = Path(folder, "home")
        init_mesh(home, "bench", wall_ms())
        with running(home, alerts=False) as node:
            items = asyncio.run(_build(node))
        small = trio.run(_count, home, items, options.only)
        with running(home, alerts=False) as node:
            asyncio.run(_grow(node))
        large = trio.run(_count, home, items, options.only)
    added = SIZES[1] - SIZES[0]
    growth = {title: (large[title].total() - small[title].total()) / added for title in small}
    print("   small   large  per added task")
    for title in sorted(growth, key=growth.__getitem__, reverse=True):
        print(f"{small[title].total():8}{large[title].total():8}{growth[title]:8.2f}  {title}")
        if growth[title] >= CALLS_PER_TASK_MAX:
            for function, calls in (large[title] - small[title]).most_common(5):
                print(f"{calls:+24}  {function}")
    failures = sum(it >= CALLS_PER_TASK_MAX for it in growth.values())
    print(f"{failures} of {len(growth)} reads grow with the mesh.")
    return int(failures > 0)


if __name__ == "__main__":
    # The order of sets decides some calls.
    if os.environ.get("PYTHONHASHSEED") != "0":
        os.execve(sys.executable, sys.orig_argv, os.environ | {"PYTHONHASHSEED": "0"})
    sys.exit(main())
