"""`--protect` holds changes to some paths for a person."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import UsageError
from mesh.worker.git.settings import GitSettings
from tests.mesh.worker.git.conftest import Workers
from tests.mesh.worker.git.projects import landed_titles

pytestmark = [pytest.mark.integration, pytest.mark.full]


@pytest.mark.parametrize("side", ["worker", "lander"])
def test_a_change_to_protected_files_waits_for_a_person(
    worker: Workers, origin: Path, side: str
) -> None:
    author, lander = (
        worker(name, branch="main", protect=("ci/**, shared",) if name == side else ())
        for name in ("worker", "lander")
    )
    scripts = {"Added": "mkdir ci; echo x > ci/run", "Moved": "git mv shared b", "Free": "touch a"}
    tasks = {title: author.client.new(title) for title in scripts}
    for title, script in scripts.items():
        author.do(tasks[title], script)
    lander.land()
    assert landed_titles(origin) == ["Free"]
    person = author.client.nodes.client()
    assert {item["title"]: item["held"] for item in person.call("review", {})} == {
        "Added": "it changes protected files: ci/run",
        "Moved": "it changes protected files: shared",
    }
    person.call("review", {"node": tasks["Added"], "approve": True})
    person.call("review", {"node": tasks["Moved"], "reject": "Leave it."})
    lander.land()
    assert landed_titles(origin) == ["Free", "Added"]


def test_a_pattern_outside_the_repository_is_refused() -> None:
    with pytest.raises(UsageError):
        GitSettings(branch="main", protect=("../x",))
