"""Ten minutes of fuzzing for each target."""

from __future__ import annotations

from importlib.util import find_spec

import pytest

from tests.fuzz.progress import SECONDS, fuzz
from tests.fuzz.target import MODULES


@pytest.mark.slow
@pytest.mark.timeout(20 * SECONDS + 120)
@pytest.mark.parametrize("name", MODULES)
def test_fuzzer_finds_no_failure(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    """The campaign is resumable: earlier runs on the same code count towards the time."""
    if find_spec("atheris") is None:
        pytest.skip("there is no atheris here: pip install atheris")
    tally = fuzz(name)
    assert not tally.finding, f"{tally.finding}\n{tally.words}"
    with capsys.disabled():
        print(f"\n{tally.line()}")
