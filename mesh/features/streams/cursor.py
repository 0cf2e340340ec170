"""A reader's place in a task's stream, and its form as text."""

from __future__ import annotations

import re
from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.emitted import ID_PATTERN
from mesh.core.errors import UsageError

#: Beyond this many unfinished steps, a cursor forgets the oldest, which then gets no reset.
OPEN_STEPS_MAX: Final = 200
_FORM: Final = re.compile(
    r"(?P<task>[0-9a-f]{8})\.(?P<era>[0-9a-f]{1,16})\.(?P<part>[0-9]{1,12})"
    r"\.(?P<attempt>[0-9]{1,18})\.(?P<author>[0-9a-f]{0,8})\.(?P<past>[0-9a-f]{0,8})"
    rf"\.(?P<closed>x?)(?P<offset>[0-9]{{1,18}})(?P<open>(?:\.{ID_PATTERN})*)"
    r"(?:-(?P<given>[0-9a-f]{9,18}))?"
)


def brief(key: bytes) -> str:
    """Return how a cursor names a task or a node."""
    return key[:4].hex()


@define
class Cursor:
    """
    A place in a task's stream. Attempt 0 is before a part's first run.

    Attributes:
        past: A digest of what stands of the part's earlier runs. It changes if another line wins.
        is_closed: No more is read of this run's file.
        open: The steps of which the reader has items, and which were not known to be stored.
        given: Between the resets of one set: a digest of the set, and how many the reader has got.
    """

    task: str
    era: int = 0
    part: int = 0
    attempt: int = 0
    author: str = ""
    past: str = ""
    is_closed: bool = False
    offset: int = 0
    open: list[str] = field(factory=list)
    given: str = ""

    @classmethod
    def parse(cls, text: str, address: WorknodeId) -> Cursor:
        """Raises UsageError."""
        found = _FORM.fullmatch(text)
        if found is None or found["task"] != brief(address):
            raise UsageError(
                f"{text!r:.60} is not a position in this task's stream",
                hint="pass the cursor of the last item that you have received, or `latest`",
            )
        return cls(
            task=found["task"],
            era=int(found["era"], 16),
            part=int(found["part"]),
            attempt=int(found["attempt"]),
            author=found["author"],
            past=found["past"],
            is_closed=bool(found["closed"]),
            offset=int(found["offset"]),
            open=found["open"].split(".")[1:],
            given=found["given"] or "",
        )

    def text(self) -> str:
        run = f"{self.task}.{self.era:x}.{self.part}.{self.attempt}.{self.author}.{self.past}"
        place = f"x{self.offset}" if self.is_closed else str(self.offset)
        text = ".".join([run, place, *self.open])
        return f"{text}-{self.given}" if self.given else text
