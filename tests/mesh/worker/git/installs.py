"""A Python project that is installed in editable mode."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.mesh.worker.git.projects import sh

CHECK = "python tests/check.py"
#: The shape of what setuptools writes for a flat layout: a finder that comes last.
FINDER = """
import os, sys
from importlib.util import spec_from_file_location
MAPPING = {{"shop": {package!r}}}
class Finder:
    @staticmethod
    def find_spec(name, path=None, target=None):
        if name in MAPPING and os.path.exists(file := MAPPING[name] + "/__init__.py"):
            return spec_from_file_location(name, file)
sys.meta_path.append(Finder)
"""


def install(clone: Path, form: str, monkeypatch) -> Path:
    """Commit the package `shop`, install it as editable in an active environment; return that."""
    package = clone / ("shop" if form.endswith("flat") else "src/shop")
    package.mkdir(parents=True)
    (package / "__init__.py").write_text("from shop.sums import TOTAL\n")
    (package / "sums.py").write_text("TOTAL = 3\n")
    sh(
        clone,
        "mkdir tests; echo 'import shop; assert shop.TOTAL == 3' > tests/check.py\n"
        "printf '.venv\\nbuild\\n__pycache__\\n' >> .gitignore\n"
        "git add -A; git commit -qm shop; git push -q",
    )
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", clone / ".venv"], check=True)
    site = next(clone.glob(".venv/lib/python3*/site-packages"))
    line = str(package.parent)
    if form.startswith("finder"):
        name = "__editable___shop_finder" if form == "finder-flat" else "_shop_editable"
        (site / f"{name}.py").write_text(FINDER.format(package=str(package)))
        line = f"import {name}"
    elif form == "links":
        line = str(clone / "build/__editable__.shop")
        sh(clone, f"mkdir -p {line}/shop; ln -s {package}/*.py {line}/shop")
    elif form == "variable":
        monkeypatch.setenv("PYTHONPATH", line)
        line = ""
    (site / "shop.pth").write_text(f"{line}\n")
    monkeypatch.setenv("PATH", f"{clone}/.venv/bin{os.pathsep}{os.environ['PATH']}")
    sh(clone, CHECK)
    return package.relative_to(clone)
