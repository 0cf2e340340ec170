"""
The hierarchy that a tracker's export describes: one parent each, no cycles, and all other links.

An issue `P.1` is a child of `P` unless it names another parent: the tracker keeps no row for that.
Of several parents the first stands and the others become links; an edge that would close a cycle
becomes a link too. Links to issues that are nowhere are kept as text. Everything that is not taken
as it stands is reported.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from crdt.classes import define, field
from mesh.features.imports.records import Issue, Link, Remark
from mesh.worknode.fuzzy_match import as_choice

PARENT: Final = "parent-child"
#: The source's words for links, and the sets that hold them here.
LINK_FIELDS: Final[Mapping[str, str]] = {
    "blocks": "depends_on",
    "discovered-from": "discovered_from",
    "related": "related",
    "relates-to": "related",
}
OTHER_PARENTS: Final = "also_child_of"
TEXT_LINKS: Final = "external_links"
#: An id that names its parent.
_CHILD: Final = re.compile(r"(.+)\.[0-9]+")
#: Levels of parents that are taken. A guess: people's trackers are less deep, broken ones more.
DEPTH_MAX: Final = 64


def newest(issues: Iterable[Issue]) -> tuple[dict[str, Issue], int]:
    """
    Per id the line with the greatest `updated_at`, of equal ones the last; how many others.

    The order is that of the lines that stand.
    """
    found: dict[str, Issue] = {}
    count = 0
    for issue in issues:
        count += 1
        known = found.get(issue.id)
        if known is None or (issue.updated_ns or 0) >= (known.updated_ns or 0):
            found.pop(issue.id, None)
            found[issue.id] = issue
    ordered = sorted(found.values(), key=lambda issue: issue.line)
    return {issue.id: issue for issue in ordered}, count - len(found)


@define
class Hierarchy:
    """
    Parents and links of a set of issues.

    `parents` has an entry for each issue that has a parent. `links` holds, per issue and field,
    the ids of the targets; those of `TEXT_LINKS` are texts.
    """

    issues: Mapping[str, Issue]
    #: Whether an id that the file does not have is known from an earlier import.
    known: Callable[[str], bool]
    #: Whether an id `P.1` names its parent.
    is_tracker: bool = True
    parents: dict[str, str] = field(factory=dict, init=False)
    #: Children whose id alone names the parent.
    implied: set[str] = field(factory=set, init=False)
    links: dict[str, dict[str, dict[str, None]]] = field(factory=dict, init=False)
    remarks: list[Remark] = field(factory=list, init=False)

    def __attrs_post_init__(self) -> None:
        for issue in self.issues.values():
            for link in issue.links:
                # An export may name a link with its other end, too.
                owner = self.issues.get(link.owner)
                if owner is None:
                    self._remark(issue, f"a dependency of {link.owner} is left out")
                else:
                    self._take(owner, link)
        for source_id in self.issues if self.is_tracker else ():
            above = _CHILD.fullmatch(source_id)
            if above and source_id not in self.parents and self._is_known(above[1]):
                self.parents[source_id] = above[1]
                self.implied.add(source_id)
        self._cut_cycles()
        self._cut_depth()

    def _is_known(self, source_id: str) -> bool:
        return source_id in self.issues or self.known(source_id)

    def _take(self, issue: Issue, link: Link) -> None:
        type_ = as_choice(link.type).replace("_", "-")
        if not self._is_known(link.target):
            said = type_ if type_ in {PARENT, *LINK_FIELDS} else link.type
            self._remark(issue, f"{said} {link.target}: no such issue, kept as text")
            self._link(issue, TEXT_LINKS, f"{said} {link.target}")
        elif type_ == PARENT:
            self._take_parent(issue, link.target)
        elif type_ in LINK_FIELDS:
            self._link(issue, LINK_FIELDS[type_], link.target)
        else:
            self._remark(issue, f"link type {link.type!r:.40} is not known, kept as text")
            self._link(issue, TEXT_LINKS, f"{link.type} {link.target}")

    def _take_parent(self, issue: Issue, parent: str) -> None:
        if self.parents.get(issue.id, parent) != parent:
            self._remark(issue, f"second parent {parent} becomes a link")
            self._link(issue, OTHER_PARENTS, parent)
        else:
            self.parents[issue.id] = parent

    def _cut(self, source_id: str, why: str) -> None:
        issue, parent = self.issues[source_id], self.parents.pop(source_id)
        self._remark(issue, f"parent {parent} {why}, becomes a link")
        self._link(issue, OTHER_PARENTS, parent)

    def _cut_cycles(self) -> None:
        """Of each cycle the edge that stands last in the file. Cost: O(issues)."""
        place = {source_id: at for at, source_id in enumerate(self.issues)}
        seen: dict[str, str] = {}
        for start in self.issues:
            walk, here = [], start
            while here in self.parents and here not in seen:
                seen[here] = start
                walk.append(here)
                here = self.parents[here]
            if walk and seen.get(here) == start:
                cycle = walk[walk.index(here) :]
                last = max(cycle, key=lambda each: (each in self.implied, place[each]))
                self._cut(last, "closes a cycle")

    def _cut_depth(self) -> None:
        depth: dict[str, int] = {}
        for source_id in self.top_down():
            parent = self.parents.get(source_id)
            depth[source_id] = 0 if parent is None else depth.get(parent, 0) + 1
            if depth[source_id] > DEPTH_MAX:
                self._cut(source_id, f"is {DEPTH_MAX} levels deep")
                depth[source_id] = 0

    def _link(self, issue: Issue, name: str, target: str) -> None:
        self.links.setdefault(issue.id, {}).setdefault(name, {})[target] = None

    def _remark(self, issue: Issue, reason: str) -> None:
        self.remarks.append(Remark(issue.line, f"{issue.id}: {reason}"))

    def top_down(self) -> list[str]:
        """All issues, parents before their children, else in the order of the file."""
        depth: dict[str, int] = {}
        for start in self.issues:
            lineage = [start]
            while lineage[-1] not in depth and lineage[-1] in self.parents:
                lineage.append(self.parents[lineage[-1]])
            level = depth.get(lineage[-1], 0)
            for at, source_id in enumerate(reversed(lineage)):
                depth[source_id] = level + at
        return sorted(self.issues, key=lambda source_id: depth[source_id])
