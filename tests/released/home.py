"""
A small sample home with every kind of data, and the output that its version gives for it.

To record one in a new format, run this with the Python of the released version:

    python tests/released/home.py format-1

It writes `format-1.tar.xz` and `format-1.json` next to this file. It uses only what all versions
have: commands, and the node's Python API.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import Any

import trio

from mesh.core.writes import SetRegister
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.worknode.items.kinds import NS_CONFIG
from mesh.worknode.items.schema import Field, Kind

HERE = Path(__file__).parent
#: Keys of `status` that depend on the home rather than on the time.
HOME_KEYS = ("mesh_id", "mesh_name", "node_id", "name", "members", "entries", "worknodes")
STATE_KEYS = ("state_hash", "frontier_hash", "forks", "parked", "undecided", "blocked")
#: Files that are not part of a home; a lock or socket would belong to another process.
TRANSIENT = ("run", "node.lock", "node.log", "mesh.db-shm")
IMPORTED = (
    {"id": "x-1", "title": "Landing page", "status": "open", "issue_type": "epic"},
    {
        "id": "x-2",
        "title": "Draw the logo",
        "status": "closed",
        "priority": 1,
        "created_at": "2026-01-02T03:04:05Z",
        "labels": ["art"],
        "comments": [{"author": "ann", "text": "Blue.", "created_at": "2026-01-03T03:04:05Z"}],
        "dependencies": [
            {"issue_id": "x-2", "depends_on_id": "x-1", "type": "parent-child"},
            {"issue_id": "x-2", "depends_on_id": "x-3", "type": "blocks"},
        ],
    },
    {"id": "x-3", "title": "Buy paper", "status": "in_progress", "due_at": "2027-01-01T00:00:00Z"},
)


async def _views(home: Path) -> dict[str, Any]:
    events: list[Any] = []

    async def collect(item: Any) -> None:
        events.append(item)
        await trio.lowlevel.checkpoint()

    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        context = Context(node, is_running=True, emit=collect, has_listener=True)

        async def ask(name: str, **arguments: object) -> Any:
            return await perform(context, OPERATIONS[name], arguments)

        status = await ask("status")
        listed, archived = await ask("list"), await ask("list", archived=True)
        results = {
            "status": {key: status[key] for key in (*HOME_KEYS, *STATE_KEYS)},
            "list": listed,
            "archived": archived,
            "tree": await ask("tree"),
            "search": await ask("list", text="logo"),
            "history": [await ask("history", node=each["id"]) for each in listed + archived],
        }
        # The first event has the number 1.
        await ask("watch", cursor=0, limit=node.replica.next_cursor - 1)
        return {**results, "events": events}


def views(home: Path) -> dict[str, Any]:
    """Return everything that *home* shows without the network, as JSON."""
    results: dict[str, Any] = json.loads(json.dumps(trio.run(_views, home)))
    return results


async def _define_a_kind(home: Path) -> None:
    fields = (Field("answers", "multi"), Field("price", "register", "decimal"))
    value = Kind("survey", 1, fields).to_value()
    async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
        await node.submit([SetRegister(node.replica.store.root, NS_CONFIG, "kind:survey", value)])


def mesh(home: Path, *arguments: str) -> Any:
    """Run a command and return the data of its response."""
    command = [sys.executable, "-m", "cli", "--home", str(home), "--json", *arguments]
    run = subprocess.run(command, capture_output=True, text=True, check=False)
    assert run.returncode == 0, run
    return json.loads(run.stdout)["data"]


def _work(home: Path, other: Path, imported: Path) -> None:
    """Run two members on loopback, both of which write."""
    apart = ("--listen", "127.0.0.1:0", "--no-mdns")
    mesh(home, "init", "--name", "acme", "--node-name", "laptop")
    trio.run(_define_a_kind, home)
    mesh(home, "up", *apart)
    project = mesh(home, "create", "Relaunch", "--kind", "project")["id"]
    fields = ("labels=docs,now", "estimate=1h 30m", "due=2027-02-03T04:05:06Z", "note=free")
    sets = [word for field in fields for word in ("--set", field)]
    plan = mesh(home, "create", "Write the plan", "--under", project, "-p", "1", *sets)["id"]
    mesh(home, "create", "Read it", "--under", project, "--after", plan, "--key", "read")
    mesh(home, "update", plan, "--add", "retry_count=3", "--add", "comments=First draft is out")
    survey = mesh(home, "create", "Prices", "--kind", "survey", "--set", "price=12.50")["id"]
    mesh(home, "import", "beads", str(imported))
    ticket = mesh(home, "invite")["tickets"][0]
    mesh(other, "join", ticket, "--name", "server", *apart)
    # While disconnected, both write to the same fields.
    mesh(other, "down")
    for member, word in ((home, "one"), (other, "two")):
        mesh(member, "update", plan, "--set", f"title={word}", "--add", f"labels={word}")
        mesh(member, "update", plan, "--remove", "retry_count=1", "--set", "status=completed")
        mesh(member, "update", survey, "--set", f"answers={word}")
    mesh(other, "create", "Made by the other", "--under", project, "--session", "builder")
    mesh(other, "up", *apart)
    mesh(other, "sync", "--wait")
    archived = mesh(home, "create", "Not needed", "--session", "tidy")["id"]
    mesh(home, "create", "Nor this", "--under", archived)
    mesh(home, "move", survey, "--under", project)
    mesh(home, "archive", archived)
    mesh(home, "sync", "--wait")
    # The last write is still pending when the node is killed.
    mesh(home, "down")
    pid = mesh(home, "up", *apart)["pid"]
    mesh(home, "update", survey, "--local", "--set", "progress=40")
    os.kill(pid, signal.SIGKILL)


def pack(name: str) -> None:
    """Create the home, record its output, and save both."""
    with tempfile.TemporaryDirectory() as folder:
        home, other = Path(folder, "home"), Path(folder, "other")
        imported = Path(folder, "export.jsonl")
        imported.write_text("".join(json.dumps(line) + "\n" for line in IMPORTED))
        try:
            _work(home, other, imported)
        finally:
            mesh(other, "down")
        # Archive it as it was left, before anything opens it again.
        with tarfile.open(HERE / f"{name}.tar.xz", "w:xz") as archive:
            archive.add(home, "home", filter=archived_file)
        output = json.dumps(views(home), indent=1, ensure_ascii=False)
        (HERE / f"{name}.json").write_text(output + "\n")


def archived_file(file: tarfile.TarInfo) -> tarfile.TarInfo | None:
    file.uid = file.gid = 0
    file.uname = file.gname = ""
    return None if Path(file.name).name in TRANSIENT else file


def extract(path: Path, folder: Path) -> None:
    """Extract an archive that contains a folder named `home`."""
    with tarfile.open(path) as archive:
        archive.extractall(folder)
    # The filter drops folder modes, and a node refuses a home that others can read.
    (folder / "home").chmod(0o700)
    (folder / "home/identity.key").chmod(0o600)


if __name__ == "__main__":
    pack(sys.argv[1])
