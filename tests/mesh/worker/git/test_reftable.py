"""A clone whose file HEAD names no branch."""

import pytest

from cli.client.repository import current_branch
from mesh.worker.git.clones.process import Git


def test_a_claim_gets_the_branch_that_is_checked_out(tmp_path, monkeypatch):
    if not Git(tmp_path).succeeds("init", "--ref-format=reftable", "-b", "cart"):
        pytest.skip("needs git 2.45")
    monkeypatch.chdir(tmp_path)
    assert current_branch() == "cart"
