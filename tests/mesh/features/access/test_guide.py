"""The guide to access prints what it shows."""

import pytest

from tests import manual
from tests.transcripts import follow

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]


def test_the_guide_prints_what_it_shows(tmp_path):
    follow(manual.page("guides/manage-access.md"), tmp_path)
