"""Which files the programs on PATH need. A link leads to a file, or to a known installation."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import define, field

from mesh.worker.sandbox.toolchains import CERTIFICATES, PREFIX, TOOLCHAINS, Toolchain

SYSTEM: Final = tuple(
    Path("/", name)
    for name in ("usr", "bin", "sbin", "lib", "lib32", "lib64", "etc", "opt", "nix/store", "snap")
)
#: These have thousands of programs, whose links stay within the system.
_PACKAGED: Final = frozenset(map(Path, ("/bin", "/sbin", "/usr/bin", "/usr/sbin")))
_PACKAGES: Final = (
    *("capability", "cli", "crdt", "mesh", "simulations"),
    *("worknode_mesh.py", "_worknode_mesh"),
)
_PROGRAM_FOLDERS: Final = ("bin", "sbin", "condabin", "shims")
#: What `make install` or an unpacked release leaves, and a folder of personal scripts lacks.
_BUILT: Final = tuple(
    Toolchain("a program", marker=marker, parts=PREFIX)
    for marker in ("lib/*.so*", "lib/*.dylib", "lib/*.jar", "lib/*.a", "libexec/*")
)
#: Linux's own limit.
_LINKS_MAX: Final = 40
#: Programs of one folder that are shown one by one. Each costs a mount in every cell.
_SINGLE_MAX: Final = 16


def follow(path: Path) -> tuple[Path, dict[Path, Path]]:
    """Return the resolved path, and each link on the way to it with its text."""
    real = Path("/")
    pending = list(reversed(path.absolute().parts))
    steps = 0
    links: dict[Path, Path] = {}
    while pending:
        part = pending.pop()
        real = real.parent if part == ".." else real / part
        if steps < _LINKS_MAX and os.path.islink(real):  # noqa: PTH114 - it never raises
            links[real], steps = real.readlink(), steps + 1
            pending += reversed(links[real].parts)
            real = real.parent
    return real, links


def is_below(path: Path, folders: Iterable[Path]) -> bool:
    """Whether *path* is one of *folders*, or inside one."""
    # By text, since comparing paths took a third of a cell's time.
    return f"{path}/".startswith(tuple(f"{folder}/" for folder in folders))


def is_system(path: Path) -> bool:
    return is_below(path, SYSTEM)


@define(eq=False)
class Installations:
    """
    Collects resolved paths for a machine with the hidden folders *homes* and *checkouts*.

    Attributes:
        shown: What the programs need.
        private: What stays hidden inside that.
        links: The links by which users and programs name those paths.
    """

    homes: tuple[Path, ...]
    checkouts: tuple[Path, ...]
    shown: set[Path] = field(factory=set)
    private: set[Path] = field(factory=set)
    links: dict[Path, Path] = field(factory=dict)
    _prefixes: dict[Path, bool] = field(factory=dict)
    _folders: set[Path] = field(factory=set)

    def collect(self) -> None:
        """Add this program, the table's places, and the programs on PATH."""
        for name in _PACKAGES:
            self.show(Path(__file__).parents[3] / name)
        for row in TOOLCHAINS:
            for place in row.places:
                for path in _parts(place.path(), place.parts):
                    self.show(path)
                self._hide(row, place.path())
        self._program(Path(sys.executable))
        named = (os.environ.get(name, "") for name in ("JAVA_HOME", "GOROOT"))
        listed = [f"{path}/bin" for path in (sys.prefix, sys.base_prefix, *filter(None, named))]
        for entry in (*listed, *os.environ.get("PATH", "").split(os.pathsep)):
            if entry.startswith("/"):
                with suppress(OSError):
                    self._search_folder(Path(entry))

    def have_moved(self) -> bool:
        """Whether a link has changed or a program is gone since `collect`, as after an update."""
        try:
            is_relinked = any(link.readlink() != text for link, text in self.links.items())
        except OSError:
            return True
        return is_relinked or not all(map(os.path.lexists, self.shown))

    def show(self, path: Path) -> None:
        """Show *path*, unless it is a hidden folder itself, or a command may have chosen it."""
        real, links = follow(path)
        is_whole = real in self.checkouts or any(home.is_relative_to(real) for home in self.homes)
        if os.path.exists(real) and not is_whole and not self._is_planted(links):  # noqa: PTH110
            self.shown.add(real)
            self.links |= links

    def show_certificates(self, variables: Mapping[str, str]) -> None:
        """Show the certificates that *variables* name, also behind the links in a folder."""
        entries = (entry for name in CERTIFICATES for entry in variables.get(name, "").split(":"))
        for path in (Path(entry) for entry in entries if entry.startswith("/")):
            self.show(path)
            with suppress(OSError):
                for link in () if is_system(path) else filter(Path.is_symlink, path.iterdir()):
                    if link.is_file():
                        self.show(link)

    def _hide(self, row: Toolchain, folder: Path) -> None:
        if row.private:
            self.private.update(follow(path)[0] for path in _parts(folder, row.private))

    def _is_planted(self, links: Iterable[Path]) -> bool:
        """Whether one of *links* is in a checkout, where a task may have put it."""
        return any(is_below(link, self.checkouts) for link in links)

    def _search_folder(self, entry: Path) -> None:
        folder, links = follow(entry)
        is_installed = self._installation(folder)
        if not folder.is_dir() or (self._is_planted(links) and not is_installed):
            return
        self.links |= links
        if folder in self._folders or folder in _PACKAGED:
            return
        self._folders.add(folder)
        entries = list(folder.iterdir())
        programs = set(filter(_is_program, entries))
        strays = [path for path in entries if path not in programs and not path.is_symlink()]
        for link in filter(Path.is_symlink, programs):
            self._program(link)
        if is_installed:
            return
        if not is_below(folder, (*self.homes, *self.checkouts)):
            self.show(folder)
            # Outside the hidden folders a `bin` needs no further sign of an installation.
            if folder.name in _PROGRAM_FOLDERS and not is_system(folder):
                for path in _parts(folder.parent, PREFIX):
                    self.show(path)
        elif folder.name in _PROGRAM_FOLDERS and len(programs) > max(_SINGLE_MAX, len(strays)):
            self.show(folder)
            self.private.update(strays)
        else:
            self.shown.update(path for path in programs if not path.is_symlink())

    def _program(self, path: Path) -> None:
        real, links = follow(path)
        if self._installation(real.parent):
            self.links |= links
        else:
            self.show(path)

    def _installation(self, folder: Path) -> bool:
        """Show the installation to which the resolved *folder* of programs belongs, if any."""
        if "node_modules" in folder.parts:
            self.show(Path(*folder.parts[: folder.parts.index("node_modules") + 1]))
            return True
        prefix = folder.parent
        if folder.name not in _PROGRAM_FOLDERS or prefix in {Path("/"), *SYSTEM}:
            return False
        if prefix not in self._prefixes:
            self._prefixes[prefix] = False
            self._prefixes[prefix] = self._recognise(prefix)
        return self._prefixes[prefix]

    def _recognise(self, prefix: Path) -> bool:
        rows = [row for row in (*TOOLCHAINS, *_BUILT) if row.marker and _parts(prefix, row.marker)]
        # Programs are installed into these too, but their other folders are the user's own.
        if prefix in self.checkouts or prefix in self.homes or prefix.name == ".local":
            if any(row.name == "venv" for row in rows):
                self._environment(prefix)
            needed = "pyvenv.cfg lib/python3* lib/*.so* lib/*.dylib" if rows else ""
            self.shown.update(p for p in _parts(prefix, needed) if needed and p.resolve() == p)
            return False
        for row in rows:
            for part in _parts(prefix, row.parts):
                # A part that is a link may lead anywhere, and is followed only within.
                real, links = follow(part)
                if real.is_relative_to(prefix) and real not in (*self.checkouts, *self.homes):
                    self.shown.add(real)
                    self.links |= links
            self._hide(row, prefix)
            if row.name == "venv":
                self._environment(prefix)
        # Homebrew's packages link to each other through the folder above their `Cellar`.
        if "Cellar" in prefix.parts[:-1]:
            return self._installation(Path(*prefix.parts[: prefix.parts.index("Cellar")], "bin"))
        return bool(rows)

    def _environment(self, prefix: Path) -> None:
        """Show the Python from which the virtual environment at *prefix* was made."""
        with suppress(OSError, ValueError):
            for base in re.findall(r"(?m)^home *= *(/.*)$", (prefix / "pyvenv.cfg").read_text()):
                folder, links = follow(Path(base))
                if self._installation(folder):
                    self.links |= links
        for python in _parts(prefix, "bin/python*"):
            self._program(python)


def _parts(folder: Path, patterns: str) -> list[Path]:
    def found() -> Iterator[Path]:
        for pattern in patterns.split():
            with suppress(OSError):
                yield from folder.glob(pattern)

    return list(found()) if patterns else [folder]


def _is_program(path: Path) -> bool:
    return os.path.isfile(path) and os.access(path, os.X_OK)  # noqa: PTH113 - it never raises
