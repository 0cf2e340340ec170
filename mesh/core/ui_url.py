"""The setting `ui_url`: the address at which a person reaches the web UI through a proxy."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple
from urllib.parse import urlsplit

#: The longest address, so that a link fits into one line of a notice.
CHARACTERS_MAX: Final = 150
_HOST: Final = re.compile(r"[a-z0-9_-]+(\.[a-z0-9_-]+)*|\[[0-9a-f:.]+\]")
_HTTPS_PORT: Final = 443


class UiUrl(NamedTuple):
    """A node's service. `current` returns the setting, which is empty if it is not set."""

    current: Callable[[], str] = str


def parse_ui_url(value: object) -> str:
    """Return *value* as a browser writes it in the header `Origin`. Raises ValueError."""
    if not (text := str(value).strip()):
        return ""
    if not text.lower().startswith("https://"):
        raise ValueError(
            f"{text!r:.80} does not begin with https://, which protects the browser's token"
        )
    parts = urlsplit(text)
    if parts.path.strip("/") or parts.query or parts.fragment or "@" in parts.netloc:
        # The text is not quoted, since it may be a sign-in link or have a password.
        raise ValueError("give only https://HOST or https://HOST:PORT, without a path or a login")
    name = parts.hostname or ""
    host = f"[{name}]" if ":" in name else name
    if not _HOST.fullmatch(host) or len(text) > CHARACTERS_MAX:
        raise ValueError(
            f"{name!r:.80} is not one host name of up to {CHARACTERS_MAX} ASCII characters"
        )
    if parts.port in {None, _HTTPS_PORT}:
        return f"https://{host}"
    return f"https://{host}:{parts.port}"


def hosts_of(ui_url: str) -> set[str]:
    """Return the values of the header `Host` for *ui_url*. Some proxies drop or add the port."""
    if not ui_url:
        return set()
    port = urlsplit(ui_url).port or _HTTPS_PORT
    name = ui_url.removeprefix("https://").removesuffix(f":{port}")
    return {name, f"{name}:{port}"}


def link_to(ui_url: str, task: str | None = None) -> str:
    """Return the address of the overview, with *task* open if one is given. It holds no token."""
    return f"{ui_url}/#/overview?task={task}" if task else f"{ui_url}/#/overview"
