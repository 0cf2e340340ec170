"""A conversation as the example's page shows it, built from the same events by the same rules."""

from __future__ import annotations

import json
from typing import Any


class Transcript:
    def __init__(self) -> None:
        self.cursor = "part"
        self._last_id = ""
        self._steps: dict[str, list[str]] = {}

    @property
    def turns(self) -> list[tuple[str, str]]:
        """Each question, with as much of its reply as has come."""
        texts = [text for step in self._steps.values() for text in step]
        return list(zip(texts[::2], texts[1::2], strict=True))

    def take(self, line: str) -> None:
        """Apply one line of the server-sent events."""
        field, _, text = line.partition(": ")
        if field == "id":
            self._last_id = text
        elif field == "data" and (item := json.loads(text)):
            self._show(**item, cursor=self._last_id)

    def _show(self, kind: str, step: str, name: str, value: Any, cursor: str) -> None:
        self.cursor = cursor
        for known, texts in self._steps.items():
            if kind != "value" and step in (None, known):
                texts.clear()
        if isinstance(value, str):
            self._steps[step][-1] += value
        elif value and not (name == "history" and self.turns):
            texts = (message["content"] for message in value if message["role"] != "notice")
            self._steps.setdefault(step, []).extend(texts)
