"""The part of `mesh setup` that offers to leave a share of a subscription unused."""

from __future__ import annotations

from typing import Final

from cli.app import App
from cli.commands.clone_setup.questions import answer
from mesh.core.errors import UsageError
from mesh.worker.agents.driver import AGENTS
from mesh.worker.agents.payers import reports_allowances
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.table import SETTINGS

#: A guess.
DEFAULT_PERCENT: Final = 20
_SETTING: Final = SETTINGS["reserve"]
_QUESTION: Final = (
    "how much of your subscription's allowances shall workers leave for you, in percent? "
    f"[{DEFAULT_PERCENT}]"
)


def offer(app: App, repository: Repository, *, may_ask: bool) -> None:
    """Ask for a reserve if a subscription pays and none is set; without an answer, print a hint."""
    settings = CloneSettings.read(repository.top)
    agent = AGENTS.get(settings.text("agent") or "")
    if settings.is_set("reserve") or not (agent and reports_allowances(agent, repository.top)):
        return
    if may_ask and (percent := _ask(app)) is not None:
        repository.git("config", "--local", _SETTING.git_key, percent)
    else:
        app.note(
            "workers may use up your subscription; to keep a share of it for yourself: "
            f"git config {_SETTING.git_key} {DEFAULT_PERCENT}"
        )


def _ask(app: App) -> str | None:
    while (text := answer(_QUESTION)) is not None:
        text = "0" if text in {"n", "no", "none"} else text.rstrip("% ")
        try:
            return str(_SETTING.from_git([text or str(DEFAULT_PERCENT)]))
        except UsageError as error:
            app.warn(error)
    return None
