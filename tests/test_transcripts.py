"""The guides that need no repository print what they show."""

import re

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
        "run-on-three-hosts",
        "serve-many-customers",
        "steal-work",
        "work-offline",
    ],
)
def test_the_guide_prints_what_it_shows(name, tmp_path):
    follow(manual.page(f"guides/{name}.md"), tmp_path)


def test_the_swarm_across_regions_prints_what_its_guide_shows(tmp_path):
    follow(manual.page("guides/run-across-regions.md"), tmp_path)


def test_the_payments_print_what_their_guide_shows(tmp_path):
    on_loopback = 'home="desk", listen=[("127.0.0.1", 0)], mdns=False'
    follow(manual.page("guides/pay-once.md").replace('home="desk"', on_loopback), tmp_path)


def test_the_simulations_print_what_their_guide_shows(tmp_path):
    # The page's tests run in tests/mesh/api/sdk/test_guide.py.
    start = "## Watch a mesh split and agree again"
    follow(manual.page("guides/simulate-partitions.md", start=start), tmp_path)


def test_the_virtual_clusters_print_the_kinds_of_lines_that_are_shown(tmp_path):
    page = manual.page(
        "guides/simulate-partitions.md",
        start="## Split your service for ten minutes",
        end="## Test that your agent works offline",
    )

    def blurred(block):
        # A seed repeats a run only of the same code, so which task meets the cut may change.
        return re.sub(
            r"(?<![\d:])[1-9][\d:]*(?:m \d+s|[ms])?|\d\d:\d\d|(?:eu|us)-\d", "…", block[0]
        )

    follow(re.sub(r"(?s)```console.*?```", blurred, page), tmp_path)


@pytest.mark.parametrize("block", ["$ echo 2 done\n3 done", "$ false", "$ true  # exits with 1"])
def test_another_output_or_exit_code_fails(block, tmp_path):
    with pytest.raises(AssertionError):
        follow(f"```console\n{block}\n```\n", tmp_path)
