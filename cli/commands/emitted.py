"""`mesh logs --emitted`: a task's stream as text, with each step under its name."""

from __future__ import annotations

import json
from typing import Any, Final

from cli import interrupts
from cli.app import App
from mesh.core.visible_text import printable

_WAIT_S: Final = 5
_NOTES: Final = {"value": "", "reset": ", withdrawn", "gap": ", as stored"}


class _Text:
    """Turns items into text that can be printed piece by piece."""

    def __init__(self) -> None:
        self._section: tuple[str | None, str] | None = None
        self._names: dict[str | None, str] = {None: "all steps"}
        self._is_at_line_start = True

    def of(self, item: dict[str, Any]) -> str:
        step = item["step"]
        value = item["value"]
        name = self._names.setdefault(step, item["name"] or "outside steps")
        text = ""
        section = (name if item["kind"] == "value" else step, item["kind"])
        if section != self._section:
            self._section = section
            text += self._line(f"[{name}{_NOTES[item['kind']]}]")
        if isinstance(value, str):
            text += value
            if value:
                self._is_at_line_start = value.endswith("\n")
        elif value is not None or item["kind"] == "value":
            text += self._line(json.dumps(value, ensure_ascii=False))
        return printable(text)

    def _line(self, text: str) -> str:
        return f"{self.end()}{text}\n"

    def end(self) -> str:
        """Return a newline if the last line is unfinished, and otherwise nothing."""
        text = "" if self._is_at_line_start else "\n"
        self._is_at_line_start = True
        return text


def show_emitted(app: App, task: str) -> int:
    """Print the items that have not been withdrawn so far."""
    by_step: dict[str | None, list[tuple[int, dict[str, Any]]]] = {}
    count = 0
    batch = app.call("task_output", {"node": task})
    while True:
        for item in batch["items"]:
            if item["step"] is None:
                by_step.clear()
            elif item["kind"] != "value":
                by_step.pop(item["step"], None)
            if item["kind"] != "reset":
                count += 1
                by_step.setdefault(item["step"], []).append((count, item))
        if batch["over"] or not batch["items"]:
            break
        batch = app.call("task_output", {"node": task, "after": batch["cursor"]})
    items = [item for _, item in sorted(it for numbered in by_step.values() for it in numbered)]
    text = "".join(map(_Text().of, items))
    app.done({**batch, "items": items}, text.rstrip("\n"))
    return 0


def follow_emitted(app: App, task: str) -> int:
    """Print the items as they come, until the task has ended."""
    text = _Text()
    arguments: dict[str, Any] = {"node": task, "wait": _WAIT_S}
    with interrupts.exiting(0):
        while True:
            batch = app.call("task_output", arguments)
            arguments["after"] = batch["cursor"]
            if not app.is_json:
                app.raw(
                    "".join(map(text.of, batch["items"])) + (text.end() if batch["over"] else "")
                )
            elif batch["items"] or batch["over"]:
                app.line(batch, "")
            if batch["over"]:
                return 0
