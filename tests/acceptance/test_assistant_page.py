"""The page of `examples/assistant` tells the truth to a hasty customer and to a slow employee."""

import os
import shutil
import subprocess
import sys
from contextlib import suppress

import httpx
import pytest

from tests.browser import Page, chromium
from tests.cli.machine import ROOT
from tests.ports import free_port
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
#: Runs the example, and keeps its node off the network.
MAIN = """
import functools, mesh
mesh.init = functools.partial(mesh.init, listen=[("127.0.0.1", 0)], mdns=False)
import main
"""
#: Holds up the requests with this method, apart from stops, until `release()`.
HOLD = """
const online = fetch, released = new Promise((resolve) => (window.release = resolve));
window.fetch = (path, request) =>
  arguments[0] === (request?.method ?? "GET") && !path.includes("/stops/")
    ? released.then(() => online(path, request))
    : online(path, request);
"""


@pytest.fixture(scope="module")
def service(tmp_path_factory):
    folder = shutil.copytree(
        ROOT / "examples/assistant", tmp_path_factory.mktemp("assistant") / "example"
    )
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    variables = {"PATH": os.environ["PATH"], "HOME": str(folder), "PORT": str(port)}
    command = [sys.executable, "-c", MAIN]
    with (
        chromium() as driver,
        subprocess.Popen(command, cwd=folder, env=variables) as program,
        httpx.Client(base_url=f"{url}/customers/", trust_env=False) as http,
    ):

        def is_serving():
            with suppress(httpx.TransportError):
                return http.get(url).is_success

        try:
            wait_until(is_serving, "the web application", within_s=120)
            yield lambda customer: Page(driver, f"{url}/?customer={customer}"), http
            driver.get("about:blank")
        finally:
            program.terminate()


def test_stop_just_after_send_stops_that_reply(service):
    open_page, _ = service
    page = open_page("hasty")
    page.type("input", "First\n")
    page.one("main p", "said: First")
    page.until(lambda: page.texts("#overview") != ["Has spent $0.0000."], "the end of the reply")
    page.run(HOLD, "POST")
    page.type("input", "Second\n")
    page.click("#stop")
    page.until(lambda: page.all("#stop:enabled"), "the stop")
    page.run("release()")
    page.type("input", "Third\n")

    page.one("main p", "said: Third")
    assert page.texts("main p")[2:5] == ["Second", "", "Third"]


def test_a_no_after_a_colleagues_yes_is_shown_as_too_late(service):
    open_page, http = service
    http.post("slow/returns/17").raise_for_status()
    page = open_page("slow")
    page.one("li", "Refund order 17?")
    page.run(HOLD, "GET")
    (question,) = http.get("slow").json()["questions"]
    assert http.post(
        f"slow/questions/{question['id']}", json={"text": "yes", "employee": "a"}
    ).json()
    page.click("li button:enabled", "no")

    assert page.one("li small", "Already").text == "Already answered"
    page.run("release()")
    page.one("#refunds", "has been paid")
