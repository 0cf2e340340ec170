"""
Reading the steps of a repository's CI: the workflows of GitHub and Gitea, and GitLab's jobs.

CI shows what a project checks, but a step belongs in a lander's check only if it runs for every
change and does the same outside CI.

Each reader lists the keys and conditions that it understands. Any other one may decide whether a
step runs, or what it does, so that step gets an `Omission`.

`model` defines a step, and `documents` loads YAML within limits. `github` reads workflows, and
decides whether every change to the target starts them. `gitlab` reads GitLab's jobs.
"""

from __future__ import annotations

from typing import Final

from mesh.worker.git.clones.committed_files import Files
from mesh.worker.setup.ci import github, gitlab
from mesh.worker.setup.ci.model import Ci, Step

__all__ = ["Ci", "Step", "read_ci"]

_UNREAD: Final = (
    r"\.(travis|drone|cirrus)\.yml|(\.circleci|\.buildkite|\.woodpecker|\.?appveyor).*\.ya?ml"
    r"|Jenkinsfile|(azure|bitbucket)-pipelines\.yml"
)


def read_ci(files: Files, target: str) -> Ci:
    """Return what CI runs for a change to the branch *target*."""
    ci = Ci()
    for path in files.matching(_UNREAD):
        ci.note_unread(path, "there is no reader for its format")
    github.read(ci, files, target)
    gitlab.read(ci, files)
    return ci
