"""
Run the last release's tests of commands, HTTP, the SDK and the manual against the working tree.

    python -m tests.released.suite [--changed] [--turn=N] [PATHS AND OPTIONS OF PYTEST]

They run in a copy of the tree whose tests, manual and examples are the release's, with the edits of
`accepted.toml`. There, `selection.py` chooses among them.
"""

import io
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import zipfile
from pathlib import Path

import pytest

from tests.cli.machine import ROOT
from tests.released.release import COMMITS, LATEST
from tests.released.selection import INTERFACES, MANUAL, has_changed_file
from tests.turns import left_out_today

HERE = Path(__file__).parent
_OF_RELEASE = ("tests", "docs", "examples", "README.md")
KINDS = ("wording", "added_key", "correction", "internal")
#: How a file outside `INTERFACES` that may run commands is recognized without importing it.
_RUNS_COMMANDS = re.compile(r"\bMachine\b|\b(?:running|founded|machine)\.(?:ok|run|fails)\(")


def upgrade_notes(changelog):
    """Return the lines of the newest version that announce a changed result."""
    newest = changelog.split("\n## ")[1]
    return "\n".join(line for line in newest.splitlines() if "**Changed result.**" in line)


def apply_differences(folder, accepted, changelog):
    """Edit the tests in *folder*. Raises ValueError for a difference that cannot be accepted."""
    notes = upgrade_notes(changelog)
    for kind, entries in tomllib.loads(accepted).items():
        for entry in entries:
            if kind == "moved":
                _offer_at_old_place(folder, entry["old"], entry["new"], entry["names"])
                continue
            if kind == "withdrawn":
                _withdraw(folder, entry)
                continue
            if kind not in KINDS or not entry.keys() >= {"why", "file", "old", "new"}:
                raise ValueError(f"{entry} needs why, file, old, new, and a kind among {KINDS}")
            if kind == "correction" and not (entry.get("note") and entry["note"] in notes):
                raise ValueError(f"{entry['why']!r} needs a `note` that is in the upgrade notes")
            path = folder / entry["file"]
            if not path.is_file() or entry["old"] not in path.read_text():
                raise ValueError(f"the release's {entry['file']} lacks {entry['old']!r}")
            path.write_text(path.read_text().replace(entry["old"], entry["new"]))


def _withdraw(folder, entry):
    """Remove the named tests of a file, or all of it."""
    path = folder / entry["file"]
    if not (entry.get("why") and path.is_file()):
        raise ValueError(f"{entry} needs why, and a file that the release has")
    if "tests" not in entry:
        path.unlink()
        return
    text = path.read_text()
    if missing := [name for name in entry["tests"] if f"def {name}(" not in text]:
        raise ValueError(f"the release's {entry['file']} lacks {missing}")
    path.write_text(f"{text}\ndel {', '.join(entry['tests'])}\n")


def _offer_at_old_place(folder, old, new, names):
    """Let the tests import modules of the package *new*, or names of that module, from *old*."""
    place = folder / old.replace(".", "/")
    for name in names:
        if place.is_dir():
            alias = f"import sys\nfrom {new} import {name}\nsys.modules[__name__] = {name}\n"
            (place / f"{name}.py").write_text(alias)
        else:
            with place.with_suffix(".py").open("a") as module:
                module.write(f"from {new} import {name}\n")


def _git(*arguments):
    return subprocess.check_output(["git", "-C", ROOT, *arguments])


def _assemble(folder):
    others = (f":!{path}" for path in _OF_RELEASE)
    listed = _git("ls-files", "-z", "--cached", "--others", "--exclude-standard", *others)
    for name in os.fsdecode(listed).split("\0"):
        if (ROOT / name).is_file():
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, folder / name)
    exported = _git("archive", "--format=zip", "-0", COMMITS[LATEST], *_OF_RELEASE)
    with zipfile.ZipFile(io.BytesIO(exported)) as archive:
        archive.extractall(folder)
    shutil.copy(HERE / "selection.py", folder / "tests/released")
    # It starts the product's processes by private names.
    shutil.copy(ROOT / "tests/cli/fork_server.py", folder / "tests/cli")
    # The tests look there for Gitea and sandbox-runtime.
    (folder / ".venv").symlink_to(ROOT / ".venv")
    accepted, changelog = (HERE / "accepted.toml").read_text(), (ROOT / "CHANGELOG.md").read_text()
    apply_differences(folder, accepted, changelog)


def _paths(folder):
    files = sorted(folder.glob("tests/mesh/**/test_*.py"))
    names = (str(it.relative_to(folder)) for it in files if _RUNS_COMMANDS.search(it.read_text()))
    return [*INTERFACES, *(name for name in names if not name.startswith(INTERFACES))]


def _changed_paths(folder):
    """Name single files, so that the workers need not import all the others."""
    paths = [folder / path for path in _paths(folder)]
    files = [file for it in paths for file in (it.rglob("test_*.py") if it.is_dir() else [it])]
    names = sorted(file.relative_to(folder) for file in files)
    return [str(name) for name in names if has_changed_file(folder, ROOT, name)]


def _for_pytest(word, folder):
    """Translate one of this program's options into that of `selection.py`."""
    if word == "--changed":
        return f"--changed-in={ROOT}"
    if word.startswith("--turn="):
        listing = folder / "left-out.txt"
        listing.write_text("\n".join(left_out_today(int(word.removeprefix("--turn=")))))
        return f"--leave-out={listing}"
    return word


def main(arguments):
    with tempfile.TemporaryDirectory(prefix="mesh-suite-") as name:
        folder = Path(name)
        try:
            _assemble(folder)
        except subprocess.CalledProcessError:
            sys.exit(f"this needs a clone with commit {COMMITS[LATEST][:7]}: git fetch --unshallow")
        except ValueError as error:
            sys.exit(f"tests/released/accepted.toml: {error}")
        whole = sorted({*_paths(folder), *MANUAL})
        paths = _changed_paths(folder) if "--changed" in arguments else whole
        if not paths:
            print("None of the release's tests has changed.")
            return 0
        command = [sys.executable, "-m", "pytest", "-p", "tests.released.selection"]
        command += ["--dist=worksteal", "-o", f"testpaths={' '.join(paths)}"]
        command += ["--continue-on-collection-errors"]
        command += [_for_pytest(word, folder) for word in arguments]
        code = subprocess.call(command, cwd=folder)
    return 0 if "--changed" in arguments and code == pytest.ExitCode.NO_TESTS_COLLECTED else code


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
