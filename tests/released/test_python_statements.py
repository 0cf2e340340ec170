"""The programs in `python/` hold on 0.6.0 too, so they check its behaviour and not just today's."""

import os
from pathlib import Path

import pytest

from tests.released.release import release_python

PROGRAMS = Path(__file__).parent / "python"


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_the_programs_hold_on_their_release():
    folder = (f"--rootdir={PROGRAMS}", f"--confcutdir={PROGRAMS}", PROGRAMS)
    options = ("-c", os.devnull, "-p", "no:cacheprovider", "-W", "ignore", "--timeout=120")
    assert "2 xfailed" in release_python("-m", "pytest", *options, *folder, release="0.6.0")
