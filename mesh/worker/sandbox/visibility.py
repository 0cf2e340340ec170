"""
What a confined command has of this machine, whichever tool confines it.

Every path here is resolved, so no second name leads around a rule. For any file, the rule of the
nearest folder above it decides. `Surroundings.survey` looks at the machine; its methods give
the paths, the variables and the settings files of one command.
"""

from __future__ import annotations

import os
import pwd
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Literal

from attrs import evolve, frozen

from mesh.worker.sandbox import settings_files
from mesh.worker.sandbox.installations import SYSTEM, Installations, follow, is_below
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.toolchains import TOOLCHAINS

Access = Literal["hidden", "read", "write"]


@frozen
class Visibility:
    """
    The paths of one command.

    Attributes:
        rules: The access to each path and what is below it, from the outside in.
        links: The links that lead to shown paths, each with its text. A tool that replaces a hidden
            folder with an empty one must make them again.
    """

    rules: Mapping[Path, Access]
    links: Mapping[Path, Path]

    def paths(self, access: Access) -> list[Path]:
        return [path for path, found in self.rules.items() if found == access]

    def names(self, access: Access) -> list[Path]:
        """Return `paths` outside the system, also under their links, for tools that make none."""
        found = [path for path in self.paths(access) if path not in SYSTEM]
        for link in self.links:
            if self.access(link) in {None, "hidden"} and link not in SYSTEM:
                target = link.resolve()
                inner = (path for path in self.paths(access) if target in path.parents)
                found += [link / path.relative_to(target) for path in inner]
                found += [link] if self.access(target) == access else []
        return found

    def access(self, path: Path) -> Access | None:
        """Return the access to the resolved *path*; None if no rule covers it."""
        return next((self.rules[p] for p in (path, *path.parents) if p in self.rules), None)


@frozen
class Surroundings:
    """What all commands of one worker have in common."""

    policy: Policy
    #: The user's own checkout.
    top: Path
    _node: Path
    _system: tuple[Path, ...]
    _found: Installations
    _places: Mapping[str, str]
    _copies: Mapping[str, str]
    _named_node: Path

    @classmethod
    def survey(cls, policy: Policy, *, node: Path, top: Path) -> Surroundings:
        """Look at this machine, whose node has its home at *node*."""
        found = Installations(_homes(), tuple(_checkouts(top)))
        found.collect()
        for variables in (os.environ, *(registry.variables for registry in policy.registries)):
            found.show_certificates(variables)
        found.private.update(_private(Path("/etc").resolve()))
        chosen = [name for row in TOOLCHAINS for name in row.version_files.split()]
        for file in (folder / name for folder in (top, *top.parents) for name in chosen):
            if os.path.isfile(file):  # noqa: PTH113 - it never raises
                found.show(file)
        places = {
            place.variable: str(place.path())
            for row in TOOLCHAINS
            for place in row.places
            if place.variable and place.is_set and os.path.isdir(place.path())  # noqa: PTH112
        }
        found.links |= _usual_links(node)
        system = tuple(path.resolve() for path in SYSTEM if path.exists())
        return cls(
            policy, top, node.resolve(), system, found, places, settings_files.copies(), node
        )

    def current(self) -> Surroundings:
        """Return these surroundings, or a new survey if the programs have moved."""
        if not self._found.have_moved():
            return self
        return self.survey(self.policy, node=self._named_node, top=self.top)

    def without_programs(self) -> Surroundings:
        """Return these surroundings with only the system's programs, which take fewer mounts."""
        found = evolve(self._found, shown=set(), links=_usual_links(self._node))
        return evolve(self, found=found, places={}, copies={})

    def visibility(self, own: Path, named: Iterable[Path] = ()) -> Visibility:
        """
        Return the paths of a command that may change the resolved folder *own*.

        *named* are further paths to read, which this machine's user has named.
        """
        found = self._found
        checkouts = _checkouts(self.top)
        rules: dict[Path, Access] = dict.fromkeys(self._system, "read")
        # A command in the checkout may have replaced such a path with a link since the survey.
        shown = (p for p in found.shown if not is_below(p, checkouts) or p.resolve() == p)
        rules |= dict.fromkeys(shown, "read")
        rules |= dict.fromkeys((*found.private, *found.homes, *checkouts), "hidden")
        links = dict(found.links)
        allowed: dict[Path, Access] = dict.fromkeys((*named, *self.policy.readable), "read")
        allowed |= dict.fromkeys(self.policy.writable, "write")
        for path, access in allowed.items():
            real, way = follow(path)
            # The command could have replaced a path in its folder with a link to anywhere.
            if not any(is_below(link, (own,)) for link in way):
                rules[real] = access
                links |= way
        rules = {path: access for path, access in rules.items() if not is_below(path, (own,))}
        rules |= {own: "write", self._node: "hidden"}
        return Visibility(_in_order(rules), links)

    def variables(self, cache: Path) -> dict[str, str]:
        """Return what to set for a command that sees its lasting cache at *cache*."""
        rows = (row for row in TOOLCHAINS if not row.sign or self._has(row.sign))
        settings = (item for row in rows for item in row.settings.items())
        found = {name: text.format(cache=cache) for name, text in settings} | dict(self._places)
        for registry in self.policy.registries:
            found |= registry.variables
        return found

    def _has(self, name: str) -> bool:
        return (self.top / name).exists() or any(self.top.glob(f"*/{name}"))

    def furnish(self, *, home: Path, cache: Path) -> None:
        """Write the toolchains' settings, without tokens, into a new *home* and the *cache*."""
        settings_files.write(home, self._copies)
        for registry in self.policy.registries:
            settings_files.write(home, registry.home_files)
            settings_files.write(cache, registry.cache_files)


def proxy_variables(port: int) -> dict[str, str]:
    """Return the variables that make programs use the HTTP proxy at this machine's *port*."""
    url = f"http://127.0.0.1:{port}"
    usual = {"http_proxy": url, "https_proxy": url, "no_proxy": "localhost,127.0.0.1,::1"}
    return {
        **usual,
        **{name.upper(): value for name, value in usual.items()},
        "NODE_USE_ENV_PROXY": "1",
        # Yarn 2 and later read only these.
        "YARN_HTTP_PROXY": url,
        "YARN_HTTPS_PROXY": url,
    }


def java_options(port: int) -> str:
    """Return the part of JAVA_TOOL_OPTIONS for that proxy. Java ignores the usual variables."""
    words = [f"-D{s}.proxyHost=127.0.0.1 -D{s}.proxyPort={port}" for s in ("http", "https")]
    # Maven 3.9 and later ignore those properties without this one.
    return " ".join([*words, "-Daether.connector.http.useSystemProperties=true"])


def _in_order(rules: Mapping[Path, Access]) -> dict[Path, Access]:
    """Order *rules* from the outside in, without those that repeat the rule around them."""
    kept: dict[str, Access] = {}
    ordered = {}
    for path in sorted(rules, key=str):
        outer = str(path)
        while (outer := outer.rpartition("/")[0]) and outer not in kept:
            pass
        if kept.get(outer) != rules[path]:
            ordered[path] = kept[str(path)] = rules[path]
    return ordered


def _private(folder: Path) -> Iterator[Path]:
    # Root owns /etc/shadow and the host's keys, and needs no capability to read them.
    with suppress(OSError), os.scandir(folder) as entries:
        for entry in (entry for entry in entries if not entry.is_symlink()):
            if not entry.stat().st_mode & stat.S_IROTH:
                yield from [Path(entry)] if os.access(entry, os.R_OK) or entry.is_dir() else []
            elif entry.is_dir():
                yield from _private(Path(entry))


def _usual_links(node: Path) -> dict[Path, Path]:
    ways = (follow(path)[1] for path in (Path.home(), node, *SYSTEM))
    return {link: text for way in ways for link, text in way.items()}


def _homes() -> tuple[Path, ...]:
    """Return the home that HOME names and that of the account, unless it is the system's."""
    homes = [Path.home()]
    with suppress(KeyError):
        homes.append(Path(pwd.getpwuid(os.geteuid()).pw_dir))
    system = {Path("/"), Path("/usr/bin"), Path("/usr/sbin"), *SYSTEM}
    return tuple(dict.fromkeys(h.resolve() for h in homes if h.resolve() not in system))


def _checkouts(top: Path) -> list[Path]:
    """Return every worktree of the clone at *top*, and its git directory."""
    layout = Layout.of(top)
    return [top] if layout is None else layout.checkouts()
