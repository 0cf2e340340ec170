"""The read-only part of a sandbox's file system: the system, and the programs on PATH."""

from __future__ import annotations

import os
import stat
import sys
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from mesh.features.processes.bubblewrap import Mount

SYSTEM: Final = tuple(
    Path("/", name)
    for name in ("usr", "bin", "sbin", "lib", "lib32", "lib64", "etc", "opt", "nix/store", "snap")
)
#: What an installation has next to its `bin`. The rest may be private, as in `~/.cargo`.
_SIBLINGS: Final = (
    *("lib", "lib64", "libexec", "include", "share", "conf", "ssl", "pkg", "pyvenv.cfg"),
    *("versions", "version", "installs", "plugins", "pyenv.d", "rbenv.d"),
)
_PACKAGES: Final = ("capability", "cli", "crdt", "mesh", "simulations", "worknode_mesh.py")


def in_order(mounts: Iterable[Mount]) -> list[Mount]:
    """Order *mounts* from the outside in, without those that show what is visible anyway."""
    # By text, since comparing paths took a third of a cell's time.
    placed: dict[str, Mount] = {}
    for mount in sorted(mounts, key=lambda mount: len(mount.path.parts)):
        outer = path = str(mount.path)
        while (outer := outer.rpartition("/")[0]) and outer not in placed:
            pass
        both = (mount, placed[outer]) if outer else ()
        if not both or any(m.access != "read" or m.source is not None for m in both):
            placed[path] = mount
    return list(placed.values())


def system() -> list[Mount]:
    """Return the system's folders, without the files in /etc that are private to this user."""
    return [*(Mount(path) for path in SYSTEM if path.exists()), *_private(Path("/etc"))]


def _private(folder: Path) -> Iterator[Mount]:
    # Root owns /etc/shadow and the host's keys, and needs no capability to read them.
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.is_symlink():
                continue
            is_public = entry.stat().st_mode & stat.S_IROTH
            if is_public and entry.is_dir():
                yield from _private(Path(entry))
            elif not is_public and entry.is_dir():
                yield Mount(Path(entry), "empty")
            elif not is_public:
                yield Mount(Path(entry), source=Path(os.devnull))


def installations(search_path: str, home: Path) -> list[Path]:
    """Return the paths, outside the system's folders, that this program and those on PATH need."""
    root = Path(__file__).parents[3]
    found = {root / name for name in _PACKAGES} | {Path(sys.prefix), Path(sys.base_prefix)}
    listed = [Path(entry) for entry in search_path.split(os.pathsep) if entry.startswith("/")]
    pending = [Path(sys.executable).parent, *filter(os.path.isdir, listed)]
    seen: set[Path] = set()
    while pending:
        folder = Path(os.path.normpath(pending.pop()))
        if folder not in seen and not is_system(folder) and not home.is_relative_to(folder):
            seen.add(folder)
            with suppress(OSError):
                found.update(_installation(folder))
                pending += _linked_folders(folder)
    if home / ".cargo/bin" in found:
        found.add(home / ".rustup")
    found -= {home / ".local/share", *(home / name for name in _SIBLINGS), home, *home.parents}
    kept = {path for path in found if os.path.exists(path) and not is_system(path)}  # noqa: PTH110
    return sorted(path for path in kept if kept.isdisjoint(path.parents))


def scripts(words: Sequence[str], top: Path) -> tuple[Path, ...]:
    """
    Return the files that a command line names, such as its script.

    Pass only what this machine's user has typed. The final command line also has text from the
    mesh, such as a gate's command or a model's name, and from the agent.
    """
    named = (word for at, word in enumerate(words) if at < 2 or word.startswith("/"))
    paths = [Path(os.path.abspath(word)) for word in named if os.path.isfile(word)]  # noqa: PTH100, PTH113
    targets = [path.resolve() for path in paths if not path.is_relative_to(top)]
    return tuple(path for path in dict.fromkeys(paths + targets) if not is_system(path))


def _installation(folder: Path) -> list[Path]:
    if "node_modules" in folder.parts:
        return [Path(*folder.parts[: folder.parts.index("node_modules") + 1])]
    siblings = _SIBLINGS if folder.name in {"bin", "sbin", "shims"} else ()
    return [folder, *(folder.parent / name for name in siblings)]


def _linked_folders(folder: Path) -> list[Path]:
    """Return the folders into which the programs in *folder* link, as those of pipx and npm do."""
    with os.scandir(folder) as entries:
        links = [Path(entry) for entry in entries if entry.is_symlink() and entry.is_file()]
    return [folder.resolve(), *((folder.resolve() / link.readlink()).parent for link in links)]


def is_system(path: Path) -> bool:
    return any(path.is_relative_to(folder) for folder in SYSTEM)
