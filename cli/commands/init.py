"""`mesh init`: create a mesh."""

from __future__ import annotations

import platform
import time

import click

from cli.app import App
from cli.commands.up_down import region_option
from cli.daemon import settings
from cli.parsing.options import command


def host_name() -> str:
    """Return the short host name, which is the default name of a node."""
    return platform.node().partition(".")[0] or "node"


@command("init")
@click.option("--name", metavar="NAME", help="Name the mesh and this node. Default: the host name.")
@click.option("--node-name", metavar="NAME", help="Name this node differently from the mesh.")
@region_option
def init(app: App, name: str | None, node_name: str | None, region: str | None) -> None:
    """
    Create a mesh with this machine as its first member and administrator.

    A mesh is a group of machines that share one tree of tasks. This creates the node's key and
    database in --home; `mesh up` then starts the node. Example: `mesh init --name acme`.
    """
    from mesh.node.setup import init_mesh  # noqa: PLC0415 - slow to import

    name = name or host_name()
    now_ms = time.time_ns() // 1_000_000
    created = init_mesh(app.home.path, name, now_ms, node_name=node_name or "")
    if region:
        settings.save(app.home.path, {**settings.load(app.home.path), "region": region})
    data = {
        "mesh_id": created.mesh_id.hex(),
        "node_id": created.node_key.hex(),
        "name": created.name,
        "mesh_name": name,
        "recovery_code": created.recovery_code,
    }
    renaming = ""
    if created.name == name != host_name():
        renaming = f"\n  reports call this machine {name} too; to change that: mesh rename NAME"
    app.done(
        data,
        f"✓ created mesh {name} ({data['mesh_id'][:8]}) with this node, {created.name} "
        f"({data['node_id'][:8]}){renaming}\n  home: {created.home}\n  recovery code: "
        f"{created.recovery_code}\n    write it down, it is not shown again: if this machine is "
        "lost or stolen, another\n    member takes over with it (mesh recover)\n  next: mesh up, "
        "then mesh invite",
    )
