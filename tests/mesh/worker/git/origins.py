"""What people and hooks do on an origin, and what it then holds."""

from __future__ import annotations

from pathlib import Path

from tests.mesh.worker.git.projects import Worker, clone, sh


def files_on(origin: Path, branch: str = "main") -> set[str]:
    return set(sh(origin, f"git ls-tree -r --name-only {branch}").split()) - {
        ".gitignore",
        "shared",
    }


def push(origin: Path, script: str, subject: str = "colleague") -> None:
    """Push a person's commit to the target."""
    folder = origin.parent / "person"
    folder = folder if folder.exists() else clone(origin, "person")
    sh(folder, "git fetch -q; git reset -q --hard origin/main")
    sh(folder, f"{script}; git add -A; git commit -qm {subject}; git push -q")


def patch_of(member: Worker, task: str) -> str:
    return str(member.client.call("diff", {"node": task})["patch"])


def script(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(f"#!/bin/sh\n{text}\n")
    path.chmod(0o755)


def branches(origin: Path) -> list[str]:
    return sh(origin, "git branch --format='%(refname:short)'").split()


def push_as_person(origin, script):
    folder = origin.parent / "person"
    folder = folder if folder.exists() else clone(origin, "person")
    sh(folder, f"git pull -q; {script}; git add -A; git commit -qm person; git push -q")
