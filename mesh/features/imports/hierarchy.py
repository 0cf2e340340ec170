"""
Parents and links of imported issues: one parent each, and no cycles.

In beads, `P.1` is a child of `P` unless it names another parent. Of several parents the first is
used and the others become links, as does an edge that would close a cycle. Links to unknown issues
are kept as text. Each such change is reported.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from crdt.classes import define, field
from mesh.features.imports.records import IF_FAILED, Issue, Link, Remark

PARENT: Final = "parent-child"
OTHER_PARENTS: Final = "also_child_of"
#: In beads, the owner of such a link waits for the children of its target.
AFTER_CHILDREN: Final = "waits-for"
#: Fields by link type. As in beads, a link of type `blocks` belongs to the issue that waits.
LINK_FIELDS: Final[Mapping[str, str]] = {
    "blocks": "depends_on",
    IF_FAILED: "depends_on",
    "discovered-from": "discovered_from",
    "related": "related",
    "relates-to": "related",
    "blocker-of": "blocks",
    "waived": "waived",
    "also-child-of": OTHER_PARENTS,
}
TEXT_LINKS: Final = "external_links"
#: An id that names its parent.
_CHILD: Final = re.compile(r"(.+)\.[0-9]+")
#: Levels of nesting. A guess: only broken trackers are deeper.
DEPTH_MAX: Final = 64


def newest(issues: Iterable[Issue]) -> tuple[dict[str, Issue], int]:
    """
    Return the newest version of each issue, in file order, and the count of older versions.

    Of versions with equal `updated_at`, the last one in the file wins.
    """
    latest: dict[str, Issue] = {}
    count = 0
    for issue in issues:
        count += 1
        existing = latest.get(issue.id)
        if existing is None or (issue.updated_ns or 0) >= (existing.updated_ns or 0):
            latest.pop(issue.id, None)
            latest[issue.id] = issue
    return latest, count - len(latest)


@define
class Hierarchy:
    """
    The resolved parents and links of the issues to import, without parent cycles.

    `parents` has an entry for each issue that has a parent. `links` has, per issue and field, the
    ids of the targets; under `TEXT_LINKS` it has descriptions of the links that could not be
    resolved.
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
    #: The issues that wait for the children of each issue.
    _after_children: dict[str, list[Issue]] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        for issue in self.issues.values():
            for link in issue.links:
                # An export may list a link at either end.
                owner = self.issues.get(link.owner)
                if owner is None:
                    self._remark(issue, f"a dependency of {link.owner} is left out")
                else:
                    self._add_link(owner, link)
        for source_id in self.issues if self.is_tracker else ():
            dotted = _CHILD.fullmatch(source_id)
            if dotted and source_id not in self.parents and self._is_known(dotted[1]):
                self.parents[source_id] = dotted[1]
                self.implied.add(source_id)
        self._break_cycles()
        self._limit_depth()
        self._link_to_children()

    def _is_known(self, source_id: str) -> bool:
        return source_id in self.issues or self.known(source_id)

    def _add_link(self, issue: Issue, link: Link) -> None:
        type_ = link.standard_type
        if not self._is_known(link.target):
            name = type_ if type_ in {PARENT, AFTER_CHILDREN, *LINK_FIELDS} else link.type
            self._remark(issue, f"{name} {link.target}: no such issue, kept as text")
            self._link(issue, TEXT_LINKS, f"{name} {link.target}")
        elif type_ == PARENT:
            self._add_parent(issue, link.target)
        elif type_ == AFTER_CHILDREN:
            self._after_children.setdefault(link.target, []).append(issue)
        elif type_ in LINK_FIELDS:
            self._link(issue, LINK_FIELDS[type_], link.target)
        else:
            self._remark(issue, f"link type {link.type!r:.40} is unknown, kept as text")
            self._link(issue, TEXT_LINKS, f"{link.type} {link.target}")

    def _link_to_children(self) -> None:
        """
        Make an issue that waits for another's children depend on them, and on that other issue.

        The other issue may be closed while its children are open, or have yet to get them.
        """
        for target, waiting in self._after_children.items():
            for issue in waiting:
                # A parent waits for its children, so this link would close a cycle.
                if self.parents.get(issue.id) != target:
                    self._link(issue, "depends_on", target)
        for child, parent in self.parents.items():
            waiting = self._after_children.get(parent, [])
            if all(issue.id != child for issue in waiting):
                for issue in waiting:
                    self._link(issue, "depends_on", child)

    def _add_parent(self, issue: Issue, parent: str) -> None:
        if self.parents.get(issue.id, parent) != parent:
            self._remark(issue, f"second parent {parent} becomes a link")
            self._link(issue, OTHER_PARENTS, parent)
        else:
            self.parents[issue.id] = parent

    def _demote_parent(self, source_id: str, why: str) -> None:
        issue = self.issues[source_id]
        parent = self.parents.pop(source_id)
        self._remark(issue, f"parent {parent} {why}, becomes a link")
        self._link(issue, OTHER_PARENTS, parent)

    def _break_cycles(self) -> None:
        """
        Break each cycle of parents at its last issue in the file. Cost: O(issues).

        That issue's parent becomes an ordinary link.
        """
        position = {source_id: index for index, source_id in enumerate(self.issues)}
        seen: dict[str, str] = {}
        for start in self.issues:
            walk = []
            current = start
            while current in self.parents and current not in seen:
                seen[current] = start
                walk.append(current)
                current = self.parents[current]
            if walk and seen.get(current) == start:
                cycle = walk[walk.index(current) :]
                last = max(cycle, key=lambda member: (member in self.implied, position[member]))
                self._demote_parent(last, "closes a cycle")

    def _limit_depth(self) -> None:
        depth: dict[str, int] = {}
        for source_id in self.top_down():
            parent = self.parents.get(source_id)
            depth[source_id] = 0 if parent is None else depth.get(parent, 0) + 1
            if depth[source_id] > DEPTH_MAX:
                self._demote_parent(source_id, f"is {DEPTH_MAX} levels deep")
                depth[source_id] = 0

    def _link(self, issue: Issue, name: str, target: str) -> None:
        self.links.setdefault(issue.id, {}).setdefault(name, {})[target] = None

    def _remark(self, issue: Issue, reason: str) -> None:
        self.remarks.append(Remark(issue.line, f"{issue.id}: {reason}"))

    def top_down(self) -> list[str]:
        """Return all issue ids sorted by depth, parents first, and otherwise in file order."""
        depth: dict[str, int] = {}
        for start in self.issues:
            lineage = [start]
            while lineage[-1] not in depth and lineage[-1] in self.parents:
                lineage.append(self.parents[lineage[-1]])
            level = depth.get(lineage[-1], 0)
            for index, source_id in enumerate(reversed(lineage)):
                depth[source_id] = level + index
        return sorted(self.issues, key=lambda source_id: depth[source_id])
