"""A short run of the fuzzer on each target; `make fuzz` runs it for longer."""

from __future__ import annotations

from collections.abc import Callable
from importlib.util import find_spec

import pytest

from tests.fuzz.campaign import campaign
from tests.fuzz.progress import FOUND
from tests.fuzz.target import MODULES

pytestmark = pytest.mark.full


@pytest.mark.slow(shares=4)
@pytest.mark.parametrize("name", MODULES)
def test_fuzzer_finds_no_failure(
    name: str, share_s: float, record_property: Callable[[str, object], None]
) -> None:
    if find_spec("atheris") is None:
        pytest.skip("there is no atheris here: pip install atheris")
    # To libFuzzer, 0 means no limit.
    tally = campaign(name, FOUND / name, seconds=max(1, int(share_s)))
    record_property("summary", tally.line())
    assert not tally.finding, f"{tally.finding}\n{tally.words}"
