"""An editable install leads into the checkout, which a sandbox hides."""

from __future__ import annotations

import pytest

from tests.mesh.worker.git.installs import CHECK, install
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS


@pytest.mark.parametrize("form", ["path", "finder-flat"])
def test_a_confined_check_imports_its_worktree(site, monkeypatch, form):
    package = install(site.clone, form, monkeypatch)
    shell, worktree = site.confine(), site.worktree()
    assert shell.run(CHECK, worktree).code == 0
    (worktree / package / "sums.py").write_text("TOTAL = 40\n")
    assert "AssertionError" in shell.run(CHECK, worktree).output
