"""The JSON comparison accepts added keys and reports every other change."""

import pytest

from tests.released.compare import differences


@pytest.mark.parametrize(
    ("tasks", "expected"),
    [
        ([{"tries": 1, "stage": "ready"}], []),
        ([{}], ["$.tasks[0].tries: missing"]),
        ([{"tries": 2}], ["$.tasks[0].tries: 1 became 2"]),
        ([{"tries": True}], ["$.tasks[0].tries: 1 became True"]),
        ([], ["$.tasks: 1 items became 0"]),
        (None, ["$.tasks: [{'tries': 1}] became None"]),
    ],
)
def test_only_added_keys_are_accepted(tasks, expected):
    assert differences({"tasks": [{"tries": 1}]}, {"tasks": tasks}) == expected
