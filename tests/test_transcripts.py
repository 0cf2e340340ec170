"""The guides that need no repository print what they show."""

import pytest

from tests import manual
from tests.transcripts import follow

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


@pytest.mark.parametrize(
    "name",
    [
        "build-a-pipeline",
        "handle-failures",
        "join-machines",
        "limit-costs",
        "look-after-a-node",
        "resume-and-approve",
        "run-a-batch",
        "run-a-fleet",
        "steal-work",
        "work-offline",
    ],
)
def test_the_guide_prints_what_it_shows(name, tmp_path):
    follow(manual.page(f"guides/{name}.md"), tmp_path)


def test_the_simulations_print_what_their_guide_shows(tmp_path):
    # The tests that the rest of the page shows run in tests/mesh/api/sdk/test_guide.py.
    end = "## Test that your agent works offline"
    follow(manual.page("guides/simulate-partitions.md", end=end), tmp_path)


@pytest.mark.parametrize("block", ["$ echo 2 done\n3 done", "$ false", "$ true  # exits with 1"])
def test_another_output_or_exit_code_fails(block, tmp_path):
    with pytest.raises(AssertionError):
        follow(f"```console\n{block}\n```\n", tmp_path)
