"""Sessions of one machine can have different roles."""

import pytest

from mesh.core.errors import Denied, Precondition
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


async def test_a_restricted_session_has_only_its_latest_role(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        first, second = [await anna.new(title) for title in ("First", "Second")]
        await anna.do("gate_add", name="read", human=True)
        await anna.do("claim", "ada", node=first)
        await anna.do("done", "ada", node=first)

        await anna.do("restrict", name="eve", role="implementation")
        with pytest.raises(Denied):
            await anna.do("review", "eve", node=first, approve=True)
        await anna.do("restrict", name="ada", role="observer")
        assert await anna.do("ready", "ada") == []
        with pytest.raises(Denied):
            await anna.do("claim", "ada", node=second)

        await anna.do("restrict", name="eve", role="validation")
        await anna.do("review", "eve", node=first, approve=True)
        await mesh.agree(anna, ben)
        assert (await ben.do("show", node=first))["stage"] == "done"
        with pytest.raises(Precondition, match="allows all"):
            await ben.do("restrict", name="ada", role="root")
