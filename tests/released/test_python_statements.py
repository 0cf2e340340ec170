"""The programs in `python/` hold on their releases too, and so check released behaviour."""

import os
from pathlib import Path

import pytest

from tests.released.release import release_python

PROGRAMS = Path(__file__).parent / "python"


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    ("version", "files", "summary"),
    [
        ("0.6.0", "", "2 xfailed"),
        ("0.7.0", "test_steps_page.py", " passed in"),
        ("0.9.0", "test_waiting_page.py", " passed in"),
        ("0.10.0", "test_own_names.py", " passed in"),
    ],
)
def test_the_programs_hold_on_their_release(version, files, summary):
    folder = (f"--rootdir={PROGRAMS}", f"--confcutdir={PROGRAMS}", PROGRAMS / files)
    options = ("-c", os.devnull, "-p", "no:cacheprovider", "-W", "ignore", "--timeout=120")
    assert summary in release_python("-m", "pytest", *options, *folder, release=version)
