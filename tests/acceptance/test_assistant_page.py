"""The page of `examples/assistant` tells the truth to a hasty customer and to a slow employee."""

import os
import shutil
import subprocess
import sys

import httpx
import pytest

from tests.acceptance.test_assistant import EXAMPLE, ChatPage, is_serving, until
from tests.browser import chromium
from tests.ports import free_port
from tests.test_examples import ON_LOOPBACK

pytestmark = [pytest.mark.full, pytest.mark.integration, pytest.mark.timeout(300)]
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
    folder = shutil.copytree(EXAMPLE, tmp_path_factory.mktemp("assistant") / "example")
    port = free_port()
    url = f"http://127.0.0.1:{port}"
    variables = {"PATH": os.environ["PATH"], "HOME": str(folder), "PORT": str(port)}
    command = [sys.executable, "-c", ON_LOOPBACK, "main.py"]
    with (
        chromium() as driver,
        subprocess.Popen(command, cwd=folder, env=variables) as program,
        httpx.Client(base_url=f"{url}/customers/", trust_env=False) as http,
    ):
        try:
            until(lambda: is_serving(http, url), "the web application")
            yield lambda customer: ChatPage(driver, f"{url}/?customer={customer}"), http
            driver.get("about:blank")
        finally:
            program.terminate()


def test_stop_just_after_send_stops_that_reply(service):
    open_page, _ = service
    page = open_page("hasty")
    page.say("First")
    page.wait_for_last("said: First ")
    page.until(lambda: page.texts("#overview") != ["Has spent $0.0000."], "the end of the reply")
    page.run(HOLD, "POST")
    page.say("Second")
    page.click("#stop")
    page.until(lambda: page.all("#stop:enabled"), "the stop")
    page.run("release()")
    page.say("Third")

    texts = page.wait_for_last("said: Third ")
    assert texts[2:5] == ["Second", "", "Third"]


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
