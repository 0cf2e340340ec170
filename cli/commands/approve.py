"""`mesh approve`: admit a machine on the local network, after comparing a code."""

from __future__ import annotations

import sys
from functools import partial
from typing import Any, Final

from cli.app import App
from cli.commands.cluster import show_conversion
from cli.output.cluster import reading
from cli.output.render import one_line
from cli.parsing.from_spec import handwritten
from mesh.core.errors import LocalError
from mesh.node.pairing import CONFIRM_S_MAX
from mesh.operations.spec import Operation

#: Time allowed for creating the ticket.
_SLACK_S: Final = 30.0


def _prompt(question: str) -> str:
    # Prompt on standard error, so that standard output remains a single document.
    print(question, end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip()


@handwritten("approve")
def approve(app: App, operation: Operation, args: dict[str, Any]) -> int:
    data = {"code": args.get("code"), "name": args.get("who")}
    if not data["code"]:
        data = app.call(operation.name, args)
        name = one_line(data["name"])
        if app.is_json or not sys.stdin.isatty():
            text = f"{name} shows a code. If it is  {data['code']}  run: mesh approve --code …"
            app.done(data, text)
            return 0
        app.note(f"{name} at {data['address']} wants to join. The code is  {data['code']}")
        if _prompt("does the other screen show the same? [y/N] ").lower() not in {"y", "yes"}:
            raise LocalError(
                "the machine was not admitted to the mesh, because the code was not confirmed",
                hint="if the codes differ, use a ticket instead: mesh invite",
            )
    app.progress("waiting for confirmation on the other machine")
    arguments = {**args, "who": data["name"], "code": data["code"]}
    done = app.call(
        operation.name,
        arguments,
        timeout_s=CONFIRM_S_MAX + _SLACK_S,
        is_write=True,
        on_item=partial(show_conversion, app),
    )
    app.done(done, f"✓ admitted {one_line(done['name'])}")
    if not app.is_json and (args.get("under") is not None or done.get("ancestors")):
        for line in reading(done):
            app.note(line)
    return 0
