"""Renaming a field keeps its values, and both names keep working."""

import pytest

from mesh.core.errors import Conflict, UsageError
from tests.mesh.features.members import mesh_of


async def test_a_renamed_field_keeps_its_cell(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.do("kind_add", name="recipe", fields=["size:int", "taste"])
        soup = await anna.new("Soup", kind="recipe", set=[["size", 2]])
        kind = await anna.do("kind_add", name="recipe", rename=[["size", "servings"]])
        assert (kind["version"], kind["fields"][0]["name"]) == (2, "servings")
        assert (await anna.do("show", node=soup))["fields"] == {"title": "Soup", "servings": 2}

        for value, name in enumerate(("servings", "size"), 3):
            updated = await anna.do("update", node=soup, set=[[name, str(value)]])
            assert updated["fields"] == {"title": "Soup", "servings": value}
        assert [task["id"] for task in await anna.do("list", where="servings = 4")] == [soup]
        # Older nodes know only the stored name.
        assert "servings" not in {row["field"] for row in await anna.do("history", node=soup)}

        with pytest.raises(Conflict):
            await anna.do("kind_add", name="recipe", rename=[["taste", "servings"]])
        with pytest.raises(UsageError):
            await anna.do("kind_add", name="recipe", rename=[["title", "name"]])
