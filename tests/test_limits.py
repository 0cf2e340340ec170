"""The limits page gives each user-visible limit the value that it has in the source."""

import re

from tools.limits_reference import CONSTANT, PAGE, ROW, render


def test_documented_limits_match_the_source():
    page = PAGE.read_text()
    constants = re.findall(CONSTANT, page)
    assert constants
    in_rows = {row["constant"] for row in ROW.finditer(page)}
    assert sorted(in_rows) == sorted(constants), "a row is: limit, value, effect, constant"
    assert page == render(), "run `make generate`"
