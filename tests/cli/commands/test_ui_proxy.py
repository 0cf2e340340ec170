"""A phone answers a question through nginx with TLS, by a notice's link."""

from __future__ import annotations

import json
import shutil
import socket
import subprocess
from contextlib import contextmanager

import pytest

from tests.browser import Page, chromium
from tests.cli.commands.web_ui import call, create
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(300),
    pytest.mark.skipif(not shutil.which("nginx"), reason="no nginx here: apt-get install nginx"),
]
#: Browsers take every name below `localhost` for loopback.
HOST = "desk.localhost"
PHONE = {"width": 390, "height": 844, "deviceScaleFactor": 2, "mobile": True}
_NGINX = """
daemon off; master_process off; pid nginx.pid; error_log error.log; events {{}}
http {{
  access_log access.log; client_body_temp_path .; proxy_temp_path .;
  fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
  server {{
    listen 127.0.0.1:{port} ssl; ssl_certificate cert.pem; ssl_certificate_key key.pem;
    location / {{ proxy_pass {upstream}; proxy_set_header Host {host}; {more} }}
  }}
}}
"""


@contextmanager
def nginx(folder, port, upstream, host, more=""):
    certificate = "req -x509 -newkey rsa:2048 -nodes -keyout key.pem -out cert.pem -subj /CN=desk"
    subprocess.run(["openssl", *certificate.split()], cwd=folder, check=True, capture_output=True)
    settings = _NGINX.format(port=port, upstream=upstream, host=host, more=more)
    (folder / "nginx.conf").write_text(settings)
    with subprocess.Popen(["nginx", "-p", folder, "-c", "nginx.conf", "-e", "stderr"]) as proxy:
        try:
            wait_until((folder / "nginx.pid").exists)
            yield
        finally:
            proxy.terminate()


@pytest.mark.parametrize("host", ["$http_host", "$host"])
def test_a_notices_link_leads_to_its_question(running, tmp_path, host):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    notices = tmp_path / "notices"
    running.ok("config", "set", "ui_url", f"https://{HOST}:{port}/")
    running.ok("config", "set", "alerts", f"file:{notices}")
    running.ok("config", "set", "notify", "needs-person")
    task = create(running, "Add a cache")
    call(running, "ask", node=task, session="agent", text="For how long may prices be cached?")
    link = running.ok("ui")
    with nginx(tmp_path, port, link["local_url"], host), chromium() as driver:
        page = Page(driver, link["local_url"], has_clock=False)
        driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
        driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", PHONE)
        driver.get(link["url"].partition("#")[0])
        page.one("main", "You are not signed in")
        driver.get(link["url"])
        page.one(".question", "For how long")
        wait_until(lambda: notices.exists() and notices.read_text(), within_s=90)
        notice = json.loads(notices.read_text())
        assert "mesh_" not in notices.read_text()

        page.run("localStorage.clear()")  # As Safari does after a week.
        driver.get("about:blank")
        driver.get(notice["url"])
        page.type("#sheet textarea", "For an hour")
        assert page.run("return document.documentElement.scrollWidth") <= PHONE["width"]
        driver.save_screenshot(tmp_path / "question.png")
        page.click("#sheet button", "Answer")
        wait_until(lambda: call(running, "show", node=task)["stage"] == "ready")
        assert call(running, "brief", node=task)["questions"][0]["answer"]["text"] == "For an hour"

        # This page does not poll, so only the stream of events can tell it.
        page.go("board")
        page.wait_for("Add a cache", "ready")
        create(running, "Made elsewhere")
        page.wait_for("Made elsewhere", "ready")

        driver.get(link["url"].replace(HOST, "other.localhost"))
        page.one("body", "is not this node's host")
    assert "mesh_" not in (tmp_path / "access.log").read_text()


def test_the_page_works_behind_a_proxys_login_and_names_its_refusal(running, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    running.ok("config", "set", "ui_url", f"https://{HOST}:{port}/")
    task = create(running, "Add a cache")
    link = running.ok("ui")
    (tmp_path / "users").write_text("ann:{PLAIN}dummy\n")
    login = "auth_basic desk; auth_basic_user_file users;"
    with nginx(tmp_path, port, link["local_url"], "$http_host", login), chromium() as driver:
        page = Page(driver, link["local_url"], has_clock=False)
        driver.execute_cdp_cmd("Security.setIgnoreCertificateErrors", {"ignore": True})
        driver.get(f"https://ann:dummy@{HOST}:{port}/page/icon.svg")
        driver.get(link["url"])
        page.one("main", "")
        page.go("board")
        page.wait_for("Add a cache", "ready")

        upload = """
            const { upload } = await import('/page/api.js');
            const file = new File([new Uint8Array(2e6)], 'large');
            return upload(arguments[0], file).catch((error) => error.message);
        """
        assert "proxy has answered with the status 413" in page.run(upload, task)
