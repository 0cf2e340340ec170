"""Hooks in git's configuration. The worker runs them itself, so an older git does for most."""

from __future__ import annotations

from random import Random

import pytest

from mesh.worker.git.clones import configured_hooks
from mesh.worker.git.clones.process import Git
from tests.mesh.worker.git.projects import landed_titles, sh


@pytest.fixture(autouse=True)
def _new_git(monkeypatch):
    monkeypatch.setattr(configured_hooks, "are_supported", lambda _: True)


@pytest.mark.integration
def test_a_pre_push_hook_keeps_what_it_forbids_from_landing(worker, origin):
    member = worker(branch="main")
    scan = 'read -r line && test ! -e forbidden && test "$1" = origin #'
    sh(member.clone, f"git config hook.a.event pre-push; git config hook.a.command '{scan}'")
    for name in ("forbidden", "allowed"):
        member.do(member.client.new(name), f"touch {name}")
        member.land()
    assert landed_titles(origin) == ["allowed"]


def test_the_workers_own_steps_disable_each_hook(tmp_path):
    sh(tmp_path, "git init -q; git config 'hook.A=b.c d.event' post-merge")
    assert Git(tmp_path)("-c", "alias.ask=config", "ask", "hook.A=b.c d.enabled") == "false"


def test_a_hook_runs_unless_its_last_settings_turn_it_off():
    random = Random(1)
    events, switches = ("event\npre-push", "event\n"), ("enabled", "enabled\nOff")
    for _ in range(300):
        keys = random.choices((*events, *switches, "event\npre-commit"), k=4)
        entries = ("hook.jobs\n2", "hook.a.b.command\nx\ny", *(f"hook.a.b.{key}" for key in keys))
        event = [events[1], *(key for key in keys if key in events)][-1]
        switch = [switches[0], *(key for key in keys if key in switches)][-1]
        is_due = (event, switch) == (events[0], switches[0])
        assert configured_hooks.commands("\0".join(entries), "pre-push") == ["x\ny"] * is_due
