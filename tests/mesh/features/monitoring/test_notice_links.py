"""With `ui_url`, a notice links to its task."""

import pytest

from mesh.core.ui_url import UiUrl
from mesh.features.monitoring.notifier import NEEDS_PERSON, PAUSE_S_MIN
from tests.mesh.features.monitoring.test_notices import SOON_S, clock, team_of

__all__ = ["clock"]
pytestmark = pytest.mark.integration
URL = "https://desk.example.test"


async def test_each_task_of_a_notice_has_its_link(tmp_path, clock):
    async with team_of(tmp_path, "a", NEEDS_PERSON) as team:
        team.member.node.services.add(UiUrl(lambda: URL))
        first = await team.fail("First")
        (single,) = await team.after(SOON_S)
        others = [await team.fail(title) for title in ("Second", "Third")]
        (several,) = await team.after(SOON_S + PAUSE_S_MIN)
    assert single["url"] == f"{URL}/#/overview?task={first}"
    for text in (single["text"], single["content"], team.got.mails[0].get_content()):
        assert text.count(URL) == 1 and single["url"] in text.splitlines()
    assert several["url"] == f"{URL}/#/overview"
    assert all(f"{URL}/#/overview?task={task}" in several["text"].split() for task in others)
