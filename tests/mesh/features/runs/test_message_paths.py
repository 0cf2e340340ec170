"""`send` finds a path in another letter case, and says so."""

import pytest

from tests.mesh.features.members import mesh_of


@pytest.mark.full
async def test_only_a_path_in_another_case_gets_a_warning(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("Orders", kind="project")
        task = await anna.new("ord_Ab", under="/Orders")
        twins = [await anna.new(title, under="/Orders") for title in ("ord_x", "ord_X")]
        warnings = anna.context.warnings
        exact = {"/Orders/ord_Ab": task, "/acme/Orders/ord_Ab": task, task[:8].upper(): task}
        exact |= {"/Orders/ord_x": twins[0], "Orders/ord_X": twins[1]}
        for name, recipient in exact.items():
            assert (await anna.do("send", node=name, value="1"))["id"] == recipient
        assert not [it for it in warnings if "letter case" in it]
        for name in ("/Orders/ord_aB", "orders/ord_Ab"):
            warnings.clear()
            assert (await anna.do("send", node=name, value="1"))["id"] == task
            (warning,) = warnings
            assert name in warning and "/Orders/ord_Ab, which differs in letter case" in warning
