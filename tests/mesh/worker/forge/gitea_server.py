"""
A real Gitea, and what people do on it.

It runs offline as an ordinary user, in a network namespace of its own that has only loopback.
Tests reach it through its Unix socket, behind a `Front`.
"""

from __future__ import annotations

import base64
import http.client
import itertools
import json
import os
import shutil
import socket
import subprocess
import tempfile
import time
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from attrs import define, field

from tests.mesh.worker.forge.front import TOOLS, Front, Request, Response
from tests.mesh.worker.git.projects import sh
from tests.waiting import wait_until

PROGRAM = TOOLS / "gitea" / "bin" / "gitea"
PASSWORD = "not-a-secret-1"
NOBODY = 65534
CONFIGURATION = """
WORK_PATH = {folder}
[server]
PROTOCOL = http+unix
HTTP_ADDR = {folder}/socket
ROOT_URL = http://localhost/
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_JOURNAL_MODE = WAL
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2$10$50
[api]
MAX_RESPONSE_ITEMS = 5
[queue]
TYPE = channel
; The default type. A unique queue in a channel can lose an item permanently if it is taken at once,
; and its pull request is then never mergeable (modules/queue/base_channel.go).
[queue.pr_patch_checker]
TYPE = level
[indexer]
ISSUE_INDEXER_TYPE = db
[picture]
DISABLE_GRAVATAR = true
[cron.update_checker]
ENABLED = false
[log]
LEVEL = Error
"""


def _confined(folder: Path) -> list[str]:
    variables = (f"HOME={folder}", "USER=nobody", "PATH=/usr/local/bin:/usr/bin:/bin")
    if os.geteuid() != 0:
        return ["unshare", "--map-current-user", "--net", "env", "-i", *variables]
    user = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
    return ["unshare", "--net", *user, "--pdeathsig=KILL", "env", "-i", *variables]


@define
class GiteaServer:
    folder: Path
    tokens: dict[str, str] = field(factory=dict)
    numbers: itertools.count = field(factory=itertools.count)

    def forward(self, request: Request) -> Response:
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.connect(str(self.folder / "socket"))
            connection.request(request.method, request.target, request.body, dict(request.headers))
            response = connection.getresponse()
            framing = {"transfer-encoding", "content-length", "connection"}
            headers = {k: v for k, v in response.getheaders() if k.lower() not in framing}
            return Response(response.status, response.read(), headers)

    def request(self, user, method, path, document=None, **headers) -> Response:
        basic = base64.b64encode(f"{user}:{PASSWORD}".encode()).decode()
        headers |= {"Authorization": f"Basic {basic}", "Content-Type": "application/json"}
        body = b"" if document is None else json.dumps(document).encode()
        return self.forward(Request(method, f"/api/{path}", headers, body))

    def call(self, user, method, path, document=None):
        response = self.request(user, method, f"v1{path}", document)
        assert response.status < 300, (method, path, response)
        return json.loads(response.body or "null")

    def add_users(self):
        for user in ("bot", "reviewer", "stranger"):
            account = {"username": user, "email": f"{user}@example.invalid", "password": PASSWORD}
            self.call("owner", "POST", "/admin/users", {**account, "must_change_password": False})
        scopes = ["write:repository", "write:issue", "read:user", "read:organization"]
        for user in ("owner", "bot", "reviewer"):
            made = self.call(user, "POST", f"/users/{user}/tokens", {"name": "t", "scopes": scopes})
            self.tokens[user] = made["sha1"]


@contextmanager
def running_gitea():
    if not PROGRAM.exists():
        pytest.skip("Gitea is not installed: `make forge-tools` needs micromamba")
    # Pytest's own folders are closed to other users.
    with tempfile.TemporaryDirectory(prefix="gitea-") as name:
        folder = Path(name)
        confined = _confined(folder)
        if not shutil.which("unshare") or subprocess.call([*confined, "true"]):
            pytest.skip("Gitea runs only in a network namespace, and none can be made here")
        shutil.copy(PROGRAM, folder)
        (folder / "app.ini").write_text(CONFIGURATION.format(folder=folder))
        for path in (folder, folder / "app.ini") if os.geteuid() == 0 else ():
            os.chown(path, NOBODY, NOBODY)
        gitea = [*confined, folder / "gitea", "--config", folder / "app.ini"]
        owner = ("--username", "owner", "--email", "owner@example.invalid", "--password", PASSWORD)
        for step in (["migrate"], ["admin", "user", "create", "--admin", *owner]):
            subprocess.run([*gitea, *step], cwd=folder, check=True)
        with subprocess.Popen([*gitea, "web"], cwd=folder) as process:
            try:
                while not (folder / "socket").exists():
                    assert process.poll() is None
                    time.sleep(0.05)
                server = GiteaServer(folder)
                server.add_users()
                yield server
            finally:
                process.kill()


@define
class GiteaSite:
    """One repository. `bot` and `reviewer` may write to it, and `stranger` may not."""

    server: GiteaServer
    front: Front
    slug: str = ""
    deletion: str = "forge"
    variable = "GITEA_TOKEN"

    @classmethod
    def create(cls, server: GiteaServer, front: Front, organization: str | None = None):
        name = f"app{next(server.numbers)}"
        path = f"/orgs/{organization}/repos" if organization else "/user/repos"
        server.call("owner", "POST", path, {"name": name, "auto_init": True, "readme": "Default"})
        site = cls(server, front, f"{organization or 'owner'}/{name}")
        for user in ("bot", "reviewer"):
            site.call("owner", "PUT", f"/collaborators/{user}", {"permission": "write"})
        site.call("owner", "POST", "/labels", {"name": "mesh", "color": "#00aa00"})
        return site

    @property
    def url(self) -> str:
        return f"{self.front.url}/{self.slug}"

    @property
    def git_url(self) -> str:
        return f"{self.url}.git".replace("//", f"//bot:{PASSWORD}@")

    def token(self, user="bot") -> str:
        return self.server.tokens[user]

    def call(self, user, method, path, document=None):
        return self.server.call(user, method, f"/repos/{self.slug}{path}", document)

    def protect(self, approvals=0, *, is_strict=False):
        rule = {"rule_name": "main", "required_approvals": approvals}
        self.call(
            "owner", "POST", "/branch_protections", rule | {"block_on_outdated_branch": is_strict}
        )

    def open_issue(self, user, title, body=""):
        return self.call(user, "POST", "/issues", {"title": title, "body": body})["number"]

    def edit_issue(self, user, number, **fields):
        self.call(user, "PATCH", f"/issues/{number}", fields)

    def delete_issue(self, number):
        self.call("owner", "DELETE", f"/issues/{number}")

    def label(self, number, user="reviewer"):
        self.call(user, "POST", f"/issues/{number}/labels", {"labels": ["mesh"]})

    def unlabel(self, number):
        self.call("reviewer", "DELETE", f"/issues/{number}/labels")

    def comment(self, user, number, body):
        self.call(user, "POST", f"/issues/{number}/comments", {"body": body})

    def report(self, commit, name, state, text=""):
        status = {"context": name, "state": state, "description": text}
        self.call("owner", "POST", f"/statuses/{commit}", status)

    def review(self, user, number, verdict, body="", notes=()):
        event = {"approve": "APPROVED", "changes": "REQUEST_CHANGES", "comment": "COMMENT"}[verdict]
        comments = [
            {"path": path, "new_position": line, "body": text} for path, line, text in notes
        ]
        review = {"event": event, "body": body, "comments": comments}
        return self.call(user, "POST", f"/pulls/{number}/reviews", review)["id"]

    def dismiss(self, number, review):
        self.call("owner", "POST", f"/pulls/{number}/reviews/{review}/dismissals", {"message": "x"})

    def merge(self, number, method="merge"):
        path = f"v1/repos/{self.slug}/pulls/{number}/merge"
        document = {"Do": method, "delete_branch_after_merge": self.deletion == "forge"}
        # Gitea refuses while it looks for conflicts.
        wait_until(
            lambda: self.server.request("reviewer", "POST", path, document).status == 200,
            within_s=90,
        )

    def pull_numbers(self):
        pages = (
            self.call("owner", "GET", f"/pulls?state=all&page={n}") for n in itertools.count(1)
        )
        return sorted(pull["number"] for page in itertools.takewhile(bool, pages) for pull in page)

    def git(self, script):
        bare = self.server.folder / "data" / "gitea-repositories" / f"{self.slug}.git"
        return sh(self.server.folder, script, GIT_DIR=str(bare))
