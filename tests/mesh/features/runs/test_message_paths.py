"""`send` gives no message to a task whose path differs in letter case."""

import pytest

from mesh.core.errors import NotFound
from tests.mesh.features.members import mesh_of


@pytest.mark.full
async def test_only_a_path_in_another_case_is_refused(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("Orders", kind="project")
        task = await anna.new("ord_Ab", under="/Orders")
        twins = [await anna.new(title, under="/Orders") for title in ("ord_x", "ord_X")]
        exact = {"/Orders/ord_Ab": task, "/acme/Orders/ord_Ab": task, task[:8].upper(): task}
        exact |= {"/Orders/ord_x": twins[0], "Orders/ord_X": twins[1]}
        for name, recipient in exact.items():
            assert (await anna.do("send", node=name, value="1"))["id"] == recipient
        for name in ("/Orders/ord_aB", "orders/ord_Ab"):
            with pytest.raises(NotFound, match="/Orders/ord_Ab differs in letter case"):
                await anna.do("send", node=name, value="1")
