"""The mounts with which bubblewrap gives a command its `Visibility`."""

from __future__ import annotations

import os
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from mesh.features.processes.bubblewrap import Mount
from mesh.worker.sandbox.visibility import Visibility


def in_order(mounts: Iterable[Mount]) -> list[Mount]:
    """Order *mounts* from the outside in. Of several at one path, the last counts."""
    placed = {mount.path: mount for mount in mounts}
    return sorted(placed.values(), key=lambda mount: len(mount.path.parts))


def realise(visibility: Visibility, replaced: Sequence[Mount]) -> list[Mount]:
    """Return the mounts for *visibility*, with the cell's own files and folders *replaced*."""
    placed = {str(mount.path): mount for mount in replaced}
    for path, access in visibility.rules.items():
        if access != "hidden":
            placed.setdefault(str(path), Mount(path, access))
        elif _is_original(_around(path, placed)) and os.path.lexists(path):
            placed.setdefault(str(path), _covering(path))
    for link, text in visibility.links.items():
        if _is_original(outer := _around(link, placed)):
            continue
        source = outer and outer.source and outer.source / link.relative_to(outer.path)
        if str(link) not in placed and not (source and os.path.lexists(source)):
            placed[str(link)] = Mount(link, "link", text)
            continue
        # The cell has a folder of its own there, so what is behind the link gets a second name.
        target = link.resolve()
        for mount in [m for m in placed.values() if target in m.path.parents]:
            path = link / mount.path.relative_to(target)
            placed.setdefault(str(path), Mount(path, mount.access, mount.source or mount.path))
    return list(placed.values())


def _around(path: Path, placed: Mapping[str, Mount]) -> Mount | None:
    outer = str(path)
    while (outer := outer.rpartition("/")[0]) and outer not in placed:
        pass
    return placed.get(outer)


def _is_original(mount: Mount | None) -> bool:
    return mount is not None and mount.source is None and mount.access != "empty"


def _covering(path: Path) -> Mount:
    return Mount(path, "empty") if path.is_dir() else Mount(path, source=Path(os.devnull))


def scripts(words: Sequence[str]) -> tuple[Path, ...]:
    """
    Return the files that a command line names, such as its script.

    Pass only what this machine's user has typed. The final command line also has text from the
    mesh, such as a gate's command or a model's name, and from the agent.
    """
    named = (word for at, word in enumerate(words) if at < 2 or word.startswith("/"))
    paths = [Path(os.path.abspath(word)) for word in named if os.path.isfile(word)]  # noqa: PTH100, PTH113
    return tuple(dict.fromkeys(paths))
