"""The context that a worker adds to a task."""

from __future__ import annotations

from pathlib import Path

from mesh.features.coding_agents.brief import TEXT_CHARACTERS_MAX
from tests.mesh.features.members import mesh_of


async def test_a_brief_has_parents_and_the_results_of_prerequisites(tmp_path: Path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        project = await anna.new("Shop", kind="project", set=[["description", "Sells tea"]])
        schema = await anna.new("Schema")
        task = await anna.new("Checkout", under=project, after=[schema])
        part = await anna.new("Cart", under=task)
        await anna.do("done", node=schema, result="Tables:\n" + "x" * 9_000)
        await anna.do("done", node=part, result="Cart is in cart.py")

        brief = await anna.do("brief", node=task)
        assert [(p["title"], p["description"]) for p in brief["parents"]] == [("Shop", "Sells tea")]
        long, short = (task["result"] for task in brief["prerequisites"])
        assert long.startswith("Tables:\nxx") and len(long) == TEXT_CHARACTERS_MAX + 1
        assert short == "Cart is in cart.py"
