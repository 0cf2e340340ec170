"""The names of an agent's steps, without what differs between two runs of that agent."""

from __future__ import annotations

import re
from collections.abc import Container
from typing import Final

#: The names under which the functions of an agent's steps are stored and traced.
BEGIN_FUNCTION: Final = "agent.begin"
CALL_FUNCTION: Final = "agent.call"
#: The size of the random tag in the names of a run's steps, as in `support 3fa2c1d0: request 2`.
TAG_BYTES: Final = 4
_TAG: Final = re.compile(rf" [0-9a-f]{{{2 * TAG_BYTES}}}(?=: )")
#: The first step of an agent's run draws that tag. Its name is this prefix and the agent's name.
BEGIN_PREFIX: Final = "agent "
_PLACE: Final = re.compile(r"(: request|: tool) [\d.]+")


def without_tag(step: str) -> str:
    """Return the name of an agent's step without the random tag of its run."""
    return _TAG.sub("", step, count=1)


def tag_drawn_by(step: str, text: str) -> str | None:
    """If *step* begins an agent's run, return the tag that its stored result *text* holds."""
    tag = text.strip('"')
    return tag if BEGIN_PREFIX in step and _TAG.match(f" {tag}: ") else None


def without_drawn_tags(step: str, tags: Container[str | None]) -> str:
    """Remove only these *tags* from a step's name, since a user's id may look like a tag."""
    return _TAG.sub(lambda found: "" if found[0].lstrip() in tags else found[0], step)


def without_place(step: str) -> str:
    """Return a step's name without the number of its request, or its place in a reply."""
    return _PLACE.sub(r"\1", step, count=1)
