"""
The branch of a pull request, which only the writer and people push to.

It is not the task's branch, since workers also publish failed and unapproved attempts there.
"""

from __future__ import annotations

import re
from typing import Final

from attrs import evolve

from mesh.core.branches import ID_CHARACTERS, STACK_SUFFIX, prefix_of
from mesh.worker.forge.text import without_closing
from mesh.worker.git.clones.repository import Repository

_BRANCH: Final = re.compile(rf"mesh/([a-z0-9]{{{ID_CHARACTERS}}})\.(?:pr|{STACK_SUFFIX})(?:-\d+)?")
_IDENTITY: Final = [
    f"GIT_{role}_{part}" for role in ("AUTHOR", "COMMITTER") for part in ("NAME", "EMAIL", "DATE")
]
_FORMAT: Final = "--format=%H%n%T%n%P%n%an%n%ae%n%ad%n%cn%n%ce%n%cd%n%B"


def branch_for(key: str, *, is_stacked: bool = False) -> str:
    """Return the branch for a landing's *key*. A task that is reopened gets a new one."""
    task, _, reopened = key.partition("/")
    return f"{prefix_of(task)}.{STACK_SUFFIX if is_stacked else 'pr'}{reopened and '-'}{reopened}"


def task_of(branch: str) -> str | None:
    """Return the id prefix of the task whose pull request comes from *branch*."""
    return match[1] if (match := _BRANCH.fullmatch(branch)) else None


def closing_nothing(repository: Repository, commit: str, *published: str) -> str:
    """
    Return *commit*, or a copy of it whose messages since *published* close no issue.

    Unless commits are signed, each machine makes the same copy.
    """
    options = ("-z", "--reverse", "--topo-order", "--no-show-signature", "--date=raw", _FORMAT)
    listed = repository.git("log", *options, "--encoding=UTF-8", commit, "--not", *published, "--")
    copies: dict[str, str] = {}
    for entry in filter(None, listed.split("\0")):
        original, tree, listed_parents, *identity, message = entry.split("\n", 9)
        parents = [copies.get(parent, parent) for parent in listed_parents.split()]
        if (parents, safe := without_closing(message)) != (listed_parents.split(), message):
            git = repository.git.using(**dict(zip(_IDENTITY, identity, strict=True)))
            copies[original] = evolve(repository, git=git).commit_tree(tree, parents, safe)
    return copies.get(commit, commit)
