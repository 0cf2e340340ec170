"""What a toolchain proposes from the files of one folder of a commit."""

from __future__ import annotations

import re
from typing import Final

from attrs import frozen

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.sandbox.hosts import Host
from mesh.worker.sandbox.toolchains import TOOLCHAINS

#: Follows a pattern that says where a file names a server. It skips a login.
_URL: Final = r"(?:git\+|sparse\+)?https?://(?:[^/\s\"'@]*@)?([^/\s\"'<#?]+)"


@frozen
class Proposal:
    """
    How to build a repository, or one part of it.

    Attributes:
        tools: The names of the toolchains, as in `TOOLCHAINS`.
        setup: Shell commands that must all succeed, as must those of *check*.
        hosts: Values for `mesh.allowHost`.
        notes: What a person should know before accepting it.
    """

    tools: tuple[str, ...] = ()
    setup: tuple[str, ...] = ()
    check: tuple[str, ...] = ()
    hosts: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def host_set(tool: str) -> str:
    return next(row.host_set for row in TOOLCHAINS if row.name == tool)


def hosts_in(files: Files, before: str, *paths: str) -> tuple[str, ...]:
    """Return the hosts of the URLs that follow the pattern *before*, except this machine."""
    text = "\n".join(map(files.text, paths)).replace("\\:", ":")
    named = set(re.findall(f"(?m)(?:{before}){_URL}", text))
    hosts = filter(None, map(Host.parse, sorted(named)))
    return tuple(str(host) for host in hosts if not host.is_local and "*" not in host.name)
