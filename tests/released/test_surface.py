"""The public surface may grow, but keeps everything that was released."""

import json
import re
from pathlib import Path

import pytest

from tests.released.release import COMMITS
from tests.released.surface import breaks, surface

pytestmark = pytest.mark.every_release


#: The SDK's own members of a task, which 0.6.0 spelt without an underscore. No page described them.
PLUMBING = re.compile(
    r":(?:Blocking)?Task(?:: lost )?\."
    r"(?:interruptible|is_from_loop|is_interrupted|note_state|prepare)\b"
    r"|:BlockingTask(?:: lost )?\.(?:is_report_due|lose|send_report|settle)\b"
)


@pytest.mark.parametrize("release", COMMITS)
def test_released_surface_is_kept(release):
    snapshot = json.loads((Path(__file__).parent / release / "surface.json").read_text())
    released = {name: set(facts.split()) for name, facts in snapshot.items()}
    assert [line for line in breaks(released, surface()) if not PLUMBING.search(line)] == []


def test_additions_and_relaxed_requirements_are_allowed():
    assert breaks({"a": {"x", "!x"}}, {"a": {"x", "y"}, "b": {"z", "!z"}}) == []


def test_removals_and_new_requirements_are_reported():
    lines = breaks({"a": {"x"}, "b": set()}, {"a": {"y", "!y"}})
    assert lines == ["a: lost x", "a: now requires y", "b: removed"]
