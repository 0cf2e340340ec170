"""The profile of any other agent: it reads the prompt on standard input and prints its answer."""

from __future__ import annotations

from typing import Final

from mesh.worker.agents.transcript import Profile

PROFILE: Final = Profile("custom", "do whatever its command allows", lambda _: [], read_event=None)
