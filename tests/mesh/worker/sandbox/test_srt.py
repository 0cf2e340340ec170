"""sandbox-runtime, and the test at the start. `test_authority` has what a command gets."""

from __future__ import annotations

import json
import os
import socket
import subprocess
from pathlib import Path

import pytest

from mesh.core.errors import Precondition, UsageError
from mesh.observe.process_tree import ProcessTree
from mesh.worker.confinement import Seat
from mesh.worker.process import SupervisedProcess
from tests.mesh.worker.sandbox.programs import COMMIT, run
from tests.mesh.worker.sandbox.site import MARKS, SRT

pytestmark = MARKS
#: Skips a tool's options, and runs the command unconfined.
LEAKY = '#!/bin/sh\nwhile [ "$1" != -- ]; do shift; done; shift; {}exec "$@"\n'


@pytest.mark.parametrize(("tool", "program"), [("bubblewrap", "bwrap"), ("srt", "srt")])
def test_a_tool_that_confines_nothing_is_refused(site, monkeypatch, tool, program):
    (fake := site.folder / "bin" / program).parent.mkdir()
    # Bubblewrap's launcher needs its mounts, and is left out.
    fake.write_text(LEAKY.format("shift 5; " * (tool == "bubblewrap")))
    fake.chmod(0o755)
    monkeypatch.setenv("PATH", f"{fake.parent}:{os.environ['PATH']}")
    site.sh(f"git config mesh.sandboxTool {tool}")
    with pytest.raises(Precondition, match=r"reached a file in .* a socket .* a port"):
        site.confine()
    assert not list(site.home.iterdir())


def test_a_users_own_wrapper_only_has_to_run(site):
    assert run(site.confine(wrap="env"), "echo ran", site.clone) == "ran\n"


def test_an_unknown_tool_and_a_login_that_cannot_be_hidden_are_refused(site):
    site.use("docker")
    with pytest.raises(UsageError, match="sandboxTool"):
        site.confine()
    site.use("srt")
    site.sh("git remote add forge https://ana:hunter2@forge.example/shop")
    with pytest.raises(Precondition, match="holds a login") as caught:
        site.confine()
    assert "hunter2" not in caught.value.message


def test_a_command_keeps_its_words_variables_and_exit_code_and_finds_no_placeholder(site):
    site.use("srt")
    site.sh("git config mesh.allowRead '~/data'; mkdir ~/data; touch ~/data/shown")
    site.machine.home = site.home / "data/node"
    site.machine.ok("init")
    shell, worktree, word = site.confine(), site.worktree(), "a!b 'c'\n$HOME *"
    assert shell.run(("printf", "%s", word), worktree).output == word
    script = f"""test -z "$(git status --porcelain)$GIT_SSH_COMMAND"; {COMMIT}; mktemp
        test -e ~/data/shown; test ! -e ~/data/node/identity.key; test ! -s /etc/shadow
        for file in .git $(git rev-parse --git-dir)/commondir; do
            if echo >> $file; then exit 1; fi
        done
        ln -s {site.home}/.bashrc {site.clone}/.git/logs/refs/heads/mesh/link"""
    run(shell, script, worktree)
    assert not os.path.lexists(site.clone / ".git/logs/refs/heads/mesh/link")
    assert shell.run("exit 3", worktree).code == 3
    assert shell.run("kill $$", worktree).has_failed


def test_the_git_directory_of_the_users_checkout_is_read_only(site):
    site.use("srt")
    script = "touch new ~/.cache/new; git status; touch .git/commondir || mv .git old || echo kept"
    assert "kept" in run(site.confine(), script, site.clone)


def test_a_stopped_command_can_clean_up_and_has_not_succeeded(site):
    site.use("srt")
    site.confine()
    script, output = "trap 'sleep 0.3; touch cleaned; exit 1' TERM; echo up; sleep 100 & wait", []
    with site.sandbox.cell(site.clone) as cell:
        argv, environment = cell.command(("sh", "-c", script), os.environ)
        process = SupervisedProcess(
            argv,
            folder=site.clone,
            environment=environment,
            marker="stopped",
            on_output=lambda _, text: output.append(text),
        )
        while not output:
            assert not process.wait()
        assert process.terminate() != 0
    assert (site.clone / "cleaned").exists()
    assert not ProcessTree.of_worker("stopped").members()


def test_on_a_mac_only_the_attempts_socket_and_listed_ports_are_open(site):
    site.use("srt")
    server = site.serve(site.origin)
    site.sh(f"git config mesh.allowHost 'localhost:5432 {server.host}'")
    site.sh("git config mesh.allowSystemTrust true")
    site.confine()
    site.sandbox.is_mac = True
    with site.sandbox.cell(site.worktree(), Seat("job", "", "/")) as cell:
        argv, environment = cell.command(("true",), os.environ)
        settings = json.loads(Path(argv[argv.index("-s") + 1]).read_text())
        network, variables = settings["network"], json.loads(environment["MESH_CELL"])[2]
        port, listed = network["allowLocalPorts"]
        assert (variables["https_proxy"], listed) == (f"http://127.0.0.1:{port}", 5432)
        assert network["allowUnixSockets"] == [variables["MESH_HOME"], variables["TMPDIR"]]
        assert not network["allowLocalBinding"] and "allowAllUnixSockets" not in network
        assert settings["enableWeakerNetworkIsolation"] and variables["SSL_CERT_FILE"]
        assert variables["TMPPREFIX"].startswith(variables["TMPDIR"])
        hidden = {entry["path"] for entry in settings["filesystem"]["denyRead"]}
        assert {"/Users", *map(str, (site.home, site.clone))} <= hidden
        locked = {Path(entry["path"]).parent for entry in settings["filesystem"]["denyWrite"]}
        assert {Path(entry["path"]) for entry in settings["filesystem"]["allowWrite"]} <= locked
        with socket.create_connection(("127.0.0.1", port)) as proxy:
            proxy.sendall(f"GET http://{server.host}/ HTTP/1.1\r\n\r\n".encode())
            assert b" 200 " in proxy.recv(100)
    # Only a Mac acts on these settings. The tool's schema would drop a key that it does not know.
    script = """import { SandboxRuntimeConfigSchema as schema } from '@anthropic-ai/sandbox-runtime'
        console.log(JSON.stringify(schema.parse(JSON.parse(process.argv[1]))))"""
    node = ("node", "--input-type=module", "-e", script, json.dumps(settings))
    assert json.loads(subprocess.check_output(node, cwd=SRT)) == settings
