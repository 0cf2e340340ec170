"""A swarm's missing hosts, in a real browser."""

import pytest

from mesh.testing import Cluster
from tests.browser import Page
from tests.cli.commands.web_ui import browser, driver  # noqa: F401 - fixtures

pytestmark = [pytest.mark.integration, pytest.mark.full, pytest.mark.timeout(600)]


def test_the_overview_and_a_swarms_page_name_the_missing_host(driver):  # noqa: F811
    with Cluster(["paris", "ohio"]) as cluster, cluster.connect("paris") as paris:
        swarm = paris.create("Orders", kind="swarm")
        paris.set_majority(swarm, ["ohio"])
        paris.create("Order 17", under=swarm)
        cluster.kill("ohio")
        page = Page(driver, paris.ask("ui")["url"])
        page.go("overview")
        page.one("main", "misses ohio")
        page.go(f"overview?task={swarm.id}")
        page.one("dl.properties", "ohio (no link)")
        page.one("dl.properties", "lacks the majority")
