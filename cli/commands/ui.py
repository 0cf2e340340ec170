"""`mesh ui`: open the web UI in a browser."""

from __future__ import annotations

import os
import sys
from typing import Any
from urllib.parse import urlsplit

from cli.app import App
from cli.client.session import find_session
from cli.daemon import settings
from cli.parsing.from_spec import handwritten
from mesh.core.errors import UsageError
from mesh.core.sessions import is_person
from mesh.operations.spec import Operation


@handwritten("ui")
def ui(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if not app.session and is_person(found := find_session()[0]):
        app.session = found
    data = app.call(operation.name, args)
    local_url = data.get("local_url")
    _save_address(app, urlsplit(local_url or data["url"]).netloc)
    if local_url:
        app.note(f"the proxy of ui_url must forward to {local_url}")
    # A link for a proxy is meant for another device, and opening it here would use it up.
    may_open = not (app.is_json or local_url) and sys.stdout.isatty()
    is_opened = may_open and _open(data["url"])
    where = "✓ opened in your browser; if it does not show:" if is_opened else "open, once:"
    app.done(data, data["url"] if not sys.stdout.isatty() else f"{where} {data['url']}")
    return 0


def _save_address(app: App, address: str) -> None:
    """Save the web UI's address in the settings, so that open tabs survive a node restart."""
    try:
        saved = settings.load(app.home.path)
    except UsageError:
        return
    if not any(port for _, port in saved.get("http", ())):
        settings.save(app.home.path, {**saved, "http": [address]})


def _open(url: str) -> bool:
    """Open *url* in a graphical browser, if any. A text browser would take over the terminal."""
    import webbrowser  # noqa: PLC0415 - only for interactive use

    has_screen = sys.platform == "darwin" or any(
        map(os.environ.get, ("DISPLAY", "WAYLAND_DISPLAY"))
    )
    return has_screen and webbrowser.open(url)
