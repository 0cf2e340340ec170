"""Importing lists through the real operation, into a node without networking."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from mesh.features.imports.items import Item, pack, unpack
from mesh.features.imports.lists import read_list
from mesh.features.imports.plan import ImportPlan, Source, plan_import
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.worknode.items.kinds import KindRegistry
from tests.mesh.features.members import Member
from tests.mesh.node.nodes import founded
from tests.mesh.replica.world import Node

SAMPLES = Path(__file__).parent / "samples"


@asynccontextmanager
async def offline_member(home: Path) -> AsyncIterator[Member]:
    async with open_node(founded(home), listen=(), mdns=False, is_offline=True) as node:
        yield Member(Context(node, is_running=False))


async def import_text(member: Member, text: str, name: str) -> Any:
    content = base64.b64encode(pack(read_list(text.encode(), name).items)).decode()
    return await member.do("import_items", content=content, name=name)


async def exported(member: Member, node: str | None = None) -> list[dict[str, Any]]:
    """Export a subtree, and return the views of its descendants in tree order."""
    text = (await member.do("export", node=node))["text"]
    return [json.loads(line) for line in text.split("\n")[1:-1]]


def import_items(node: Node, items: Iterable[Item]) -> ImportPlan:
    replica, issues = node.replica, unpack(pack(items))
    source = Source(b"flow", "flow import")
    plan = plan_import(replica, KindRegistry(), issues, under=replica.store.root, source=source)
    for batch in plan.batches():
        node.tick(1)
        node.write(*batch)
    return plan
