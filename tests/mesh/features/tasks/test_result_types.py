"""A result's type is written with the result, unless a grant could refuse both for the type."""

import pytest
from attrs import evolve

from capability.bodies import CAVEAT_FIELDS
from mesh.core.errors import Denied
from mesh.features.tasks.finishing import completion
from mesh.replica.write.session_grants import SessionGrants
from tests.mesh.features.members import mesh_of


async def finish_a_task(tmp_path, monkeypatch, caveats):
    """Return the stored result and the warnings, if all grants get *caveats* after the claim."""
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("task")
        await anna.do("claim", "ada", node=task)
        usable = SessionGrants._unexpired
        monkeypatch.setattr(
            SessionGrants,
            "_unexpired",
            lambda *given: (evolve(grant, caveats=caveats) for grant in usable(*given)),
        )
        try:
            await anna.do("done", "ada", node=task, result="5", result_type="json")
        except Denied:
            return "denied", []
        return (await anna.do("show", node=task))["status"], anna.context.warnings


ONLY_STATUS = ((CAVEAT_FIELDS, ("status",)),)


@pytest.mark.parametrize(("caveats", "warnings"), [((), 0), (ONLY_STATUS, 1)])
async def test_a_grant_for_some_fields_loses_only_the_type(
    tmp_path, monkeypatch, caveats, warnings
):
    status, warned = await finish_a_task(tmp_path, monkeypatch, caveats)
    assert status == "completed"
    assert sum("read back as text" in text for text in warned) == warnings


async def test_that_grant_would_refuse_a_result_together_with_its_type(tmp_path, monkeypatch):
    monkeypatch.setattr(completion, "may_mark_with_result", lambda *_: True)
    assert await finish_a_task(tmp_path, monkeypatch, ONLY_STATUS) == ("denied", [])
