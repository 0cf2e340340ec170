"""
Merging without a checkout, where that is certain to give what `git merge` would.

`git merge-tree` reads attributes from a folder, not from the commits. So conflicts and special
merges are left to `git merge`.
"""

from __future__ import annotations

import re
from typing import Final

from mesh.worker.git.clones.process import Git
from mesh.worker.git.clones.repository import Repository

#: Settings that `git merge-tree` ignores, or with which it would run a program.
_SETTINGS: Final = r"^(merge\.(.*\.driver|renormalize)|pull\.twohead)$"
_ATTRIBUTES: Final = "[[:space:]](binary|[-!]?merge)"
#: A checkout refuses these paths, so they must not land either.
_FORBIDDEN: Final = re.compile(r"(^|/)(\.git|git~1|\.\.?)[. ]*(/|$)", re.IGNORECASE)


def merged_tree(repository: Repository, base: str, commit: str) -> str | None:
    """
    Return the tree of a clean merge of *commit* onto *base*; None if a checkout must decide.

    That is so for conflicts, for files that attributes may merge specially, and before git 2.38.
    """
    if repository.contains(commit, base):
        tree: str | None = repository.tree_of(commit)
    else:
        tree = _merge(repository, base, commit)
    if tree is None or any(map(_FORBIDDEN.search, repository.changed_files(base, tree))):
        return None
    return tree


def _merge(repository: Repository, base: str, commit: str) -> str | None:
    if repository.config("--get-regexp", _SETTINGS).output:
        return None
    # In the user's checkout, git would obey the attributes that they have there.
    (empty := repository.state / "empty").mkdir(exist_ok=True)
    git = Git(empty, repository.git.environment).using(
        GIT_DIR=str(repository.common), GIT_WORK_TREE=".", GIT_INDEX_FILE="index"
    )
    merged = git.run("merge-tree", "--write-tree", "--messages", base, commit)
    if merged.code:
        return None
    search = ("grep", "-qE", _ATTRIBUTES, base, "--", ":(glob)**/.gitattributes")
    if "Auto-merging" in merged.output and git.run(*search).code != 1:
        return None
    return merged.output.partition("\n")[0]
