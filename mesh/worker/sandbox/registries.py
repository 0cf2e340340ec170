"""The sets of hosts that `mesh.allowHost` accepts for package registries, such as `@npm`."""

from __future__ import annotations

import subprocess
import sys
from contextlib import suppress
from typing import Final
from urllib.parse import urlsplit

from mesh.core.errors import Precondition

_PIP: Final = (
    "from pip._internal.models.index import PyPI as i; "
    "print(i.simple_url, 'https://' + i.file_storage_domain)"
)
#: Commands that print the URLs of a registry; the first that works is used.
_ASKED: Final = {
    "@pypi": ((sys.executable, "-c", _PIP), ("python3", "-c", _PIP)),
    "@npm": (("npm", "config", "get", "registry"),),
}
ALL: Final = "@registries"
NAMES: Final = (*_ASKED, ALL)
_ASK_S_MAX: Final = 30


def hosts_of(name: str) -> tuple[str, ...]:
    """Return the hosts of a set. Raises Precondition if its package manager is not installed."""
    if name == ALL:
        return tuple(host for one in _ASKED for host in _ask(one))
    if hosts := _ask(name):
        return hosts
    raise Precondition(
        f"mesh.allowHost has {name}, but its package manager did not name its registry",
        hint="install pip or npm, or list the registry's hosts in mesh.allowHost instead",
    )


def _ask(name: str) -> tuple[str, ...]:
    for command in _ASKED[name]:
        with suppress(OSError, subprocess.SubprocessError, ValueError):
            # Not in the repository, whose files an agent can write.
            urls = subprocess.check_output(  # noqa: S603 - fixed commands
                command, cwd="/", text=True, stderr=subprocess.DEVNULL, timeout=_ASK_S_MAX
            )
            parts = filter(lambda url: url.hostname, map(urlsplit, urls.split()))
            return tuple(url.netloc.rpartition("@")[2] for url in parts)
    return ()
