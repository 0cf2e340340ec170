"""What a cell has of the user's machine: programs, logins, links and the network."""

from __future__ import annotations

import json
import os
import shutil
import subprocess

import pytest

from mesh.core.errors import Precondition, UsageError
from mesh.worker import confinement
from mesh.worker.confinement import Seat
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.worker.sandbox.programs import COMMIT, FETCH, run
from tests.mesh.worker.sandbox.site import MARKS

pytestmark = MARKS


def as_agent(script, folder, seat=None):
    with confinement.current().cell(folder, seat or Seat("job", "", "/")) as cell:
        argv, environment = cell.command(("sh", "-ec", script), os.environ)
        done = subprocess.run(argv, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return done.stdout


def test_a_program_in_the_home_works_and_its_neighbours_stay_hidden(site, monkeypatch):
    site.sh(
        """
        mkdir -p .local/bin .local/share/tool/versions .local/share/keyrings .cargo/bin
        printf '#!/bin/sh\necho works' > .local/share/tool/versions/1
        chmod +x .local/share/tool/versions/1
        ln -s ../share/tool/versions/1 .local/bin/tool; ln -s /missing .local/bin/broken
        touch .local/share/keyrings/login .cargo/credentials.toml private
        """,
        site.home,
    )
    listed = f"{site.home}/.local/bin:{site.home}/.cargo/bin:{site.home}:.:/missing"
    monkeypatch.setenv("PATH", f"{listed}:{os.environ['PATH']}")
    output = run(site.confine(), "tool; cd; find . -type f", site.worktree())
    assert output.split() == ["works", "./.local/share/tool/versions/1"]


@pytest.mark.parametrize("tool", ["bubblewrap", "srt"])
def test_an_agent_changes_neither_login_nor_settings_and_checks_see_neither(
    site, monkeypatch, tool
):
    site.use(tool)
    site.sh(
        """
        mkdir -p .claude/projects dotfiles/skills; echo old > .claude/.credentials.json
        echo mine > dotfiles/settings.json; touch .claude/projects/transcript dotfiles/skills/one
        ln -s ../dotfiles/settings.json ../dotfiles/skills .claude
        """,
        site.home,
    )
    monkeypatch.setenv("ANTHROPIC_API_KEY", "dummy")
    shell, worktree = site.confine(agent="claude"), site.worktree()
    script = "cd ~/.claude; ls . skills; cat settings.json; echo $ANTHROPIC_API_KEY; "
    script += "echo new > .credentials.json; echo planted > settings.json; ! touch skills/planted"
    seen = as_agent(script, worktree).split()
    assert seen == [".:", "settings.json", "skills", "skills:", "one", "mine", "dummy"]
    assert site.sh("cat .claude/.credentials.json .claude/settings.json", site.home) == "old\nmine"
    assert run(shell, "test ! -e ~/.claude; echo $ANTHROPIC_API_KEY", worktree).split() == []


def test_linked_settings_hooks_and_allowed_paths_work(site, monkeypatch):
    site.sh(
        """
        mkdir -p dotfiles/data
        printf '[user]\nname = Ana\nemail = a@example.invalid\n' > dotfiles/git
        printf '[commit]\ngpgSign = true\n' >> dotfiles/git
        ln -s dotfiles/git .gitconfig; ln -s dotfiles/data data; ln -s dotfiles/git read
        """,
        site.home,
    )
    site.sh(
        """
        mkdir hooks.cache; rm -r .git/hooks; ln -s ../hooks.cache .git/hooks
        printf '#!/bin/sh\necho hooked' > hooks.cache/pre-commit; chmod +x hooks.cache/pre-commit
        git config mesh.allowWrite '~/data'; git config mesh.allowRead '~/read'
        """
    )
    for name in ("GIT_CONFIG_GLOBAL", "GIT_AUTHOR_NAME"):
        monkeypatch.delenv(name)
    worktree = site.worktree()
    assert "hooked" in run(site.confine(), f"{COMMIT}; cp ~/read ~/data/copy", worktree)
    assert site.sh("git log -1 --format=%an", worktree) == "Ana"
    assert (site.home / "dotfiles/data/copy").exists()


def test_the_key_is_hidden_even_in_a_folder_that_is_shown(site):
    site.machine.home = site.home / "data/node"
    site.machine.ok("init")
    site.sh("git config mesh.allowRead '~/data'")
    assert run(site.confine(), "ls -A ~/data/node", site.clone) == ""


def test_a_command_reaches_its_own_servers_but_no_socket_of_the_machine(site):
    server = site.serve(site.origin, "127.0.0.1")
    script = f"""
        python -m http.server 8000 -b 127.0.0.1 >/dev/null 2>&1 &
        until {FETCH} http://localhost:8000/ 2>/dev/null; do sleep 0.1; done
        ! {FETCH} http://{server.host}/
    """
    run(site.confine(), script, site.clone)
    assert server.requests == []


def test_a_silent_failure_may_be_an_outage_only_if_the_command_has_used_a_host(site):
    server = site.serve(site.folder)
    site.sh(f"git config mesh.allowHost {server.host}")
    shell = site.confine()
    assert not shell.run("false", site.clone).may_be_outage
    quiet = f"{FETCH} http://{server.host}/missing > /dev/null 2>&1; false"
    assert shell.run(quiet, site.clone).may_be_outage


def test_a_tunnel_carries_any_bytes_and_the_workers_own_proxy_still_applies(site, monkeypatch):
    (site.folder / "large").write_bytes(bytes(3_000_000))
    server, outer = site.serve(site.folder), site.serve(site.folder, "127.0.0.1")
    site.sh(f"git config mesh.allowHost '{server.host} shop.example'")
    tunnel = f"""python -c "
import http.client, os
proxy = http.client.HTTPConnection(os.environ['https_proxy'][7:])
proxy.set_tunnel('{server.host}'); proxy.request('GET', '/large')
print(len(proxy.getresponse().read()))" """
    shell = site.confine()
    assert run(shell, tunnel, site.clone) == "3000000\n"
    monkeypatch.setenv("http_proxy", f"http://{outer.host}")
    shell.run(f"{FETCH} http://shop.example/page", site.clone)
    assert outer.requests[0] == "http://shop.example:80/page"


def test_the_socket_outlasts_a_restart_of_the_node_and_stays_confined(site):
    site.start_node()
    task = site.task("Greet")
    site.confine()
    again = json.dumps({"op": "confine", "arguments": {"session": "", "process": "", "node": "/"}})
    escape = """python -c '
import os, socket, sys
node = socket.socket(socket.AF_UNIX); node.connect(os.environ["MESH_HOME"] + "/run/node.sock")
node.sendall(sys.argv[1].encode() + b"\\n"); print(node.recv(999))' """
    with confinement.current().cell(site.clone, Seat("job", "", task)) as cell:

        def call(script, *words):
            argv, environment = cell.command(("sh", "-c", script, *words), os.environ)
            return subprocess.run(argv, env=environment, capture_output=True, check=False)

        site.machine.ok("down")
        assert call(f"mesh show {task}").returncode == 7
        site.machine.ok("up", *LOOPBACK_ONLY)
        assert call(f"mesh show {task}").returncode == 0
        assert b"not_found" in call(f'{escape} "$0"', again).stdout
        assert b"not JSON" in call(f'{escape} "$0"', "POST /v1/op/invite HTTP/1.1").stdout


def test_the_home_cannot_be_the_folder(site):
    site.confine()
    with pytest.raises(Precondition, match="whole home"):
        as_agent("true", site.home)


@pytest.mark.parametrize(
    "setting",
    [
        "allowEnv GH_TOKEN",
        "allowEnv KEY=secret",
        "allowRead missing",
        "allowHost a/b",
        "allowWrite /",
    ],
)
def test_a_wrong_setting_is_named(site, setting):
    site.sh(f"git config mesh.{setting}")
    with pytest.raises(UsageError, match=setting.split()[0]) as caught:
        site.confine()
    assert "secret" not in caught.value.message


def test_naming_a_file_in_a_command_does_not_show_it(site):
    # A gate's command and a model's name come from the mesh.
    (site.home / "private").write_text("secret")
    result = site.confine().run(("cat", str(site.home / "private")), site.clone)
    assert result.has_failed and "secret" not in result.output


def test_a_temporary_folder_that_the_system_has_deleted_is_made_again(site):
    shell, worktree = site.confine(), site.worktree()
    user = run(shell, "id -un", worktree)
    shutil.rmtree(confinement.current()._files)
    assert run(shell, "id -un", worktree) == user


def test_all_proxy_applies_and_a_kind_of_proxy_that_cannot_is_named(site, monkeypatch):
    outer = site.serve(site.folder, "127.0.0.1")
    site.sh("git config mesh.allowHost shop.example")
    shell, script = site.confine(), f"{FETCH} http://shop.example/page"
    monkeypatch.setenv("ALL_PROXY", f"http://{outer.host}")
    shell.run(script, site.clone)
    assert outer.requests[0] == "http://shop.example:80/page"
    monkeypatch.setenv("http_proxy", f"https://ana:secret@{outer.host}")
    output = shell.run(script, site.clone).output
    assert "cannot use the worker's https:// proxy" in output and "secret" not in output
