"""The table is the one place that declares a setting."""

import re
from pathlib import Path

from cli.commands.landing import land
from cli.commands.work import work
from mesh.worker.project.setting import Change
from mesh.worker.project.table import ROWS, SETTINGS
from tools import settings_reference

ROOT = Path(__file__).parents[4]


def test_the_reference_is_up_to_date():
    assert settings_reference.PAGE.read_text() == settings_reference.render(), "run `make generate`"


def test_every_git_key_that_a_worker_reads_has_a_row():
    sources = "".join(path.read_text() for path in (ROOT / "mesh/worker").rglob("*.py"))
    known = {setting.git_key.lower() for setting in SETTINGS.values()}
    assert len(known) == len(SETTINGS)
    assert set(re.findall(r'"(mesh\.[a-z]+)"', sources.lower())) - known == {
        "mesh.previoushookspath"
    }


def test_the_help_has_every_option_with_agents_and_landing_first():
    for command, first in ((work, ["Agents", "Landing"]), (land, ["Landing", "Pull requests"])):
        text = command.get_help(command.context_class(command))
        assert re.findall(r"(?m)^(\w[\w ]+):$", text)[:2] == first
    text = work.get_help(work.context_class(work))
    assert [row.flag for row in ROWS if row.flag and f"  {row.flag}" not in text] == []


def test_the_file_has_only_the_power_that_the_manual_gives_it():
    def named(*changes):
        return {row.name for row in ROWS if row.change in changes}

    limits = {"check-timeout", "stall"}
    assert named(Change.FOLLOW) == {"setup", "start", "check", "keep", "squash", "stack", *limits}
    assert named(Change.FOLLOW_MORE) == {"protect", "tests"}
    assert named(Change.ASK) == {"copy", "sandbox.env", "sandbox.read", "sandbox.write"}
    assert named(Change.NEVER) >= {"wrap", "forge-url", "trust", "agent", "agent-command"}
