"""Carrying out the plan of `mesh setup`, once its user has agreed."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from cli import interrupts
from cli.app import App, printable
from cli.commands.clone_setup import unattended
from cli.commands.clone_setup.plan import Plan, make_plan
from cli.commands.clone_setup.project import link_project
from cli.commands.clone_setup.trial import Trial, run_trial
from cli.commands.clone_setup.unattended import Unattended
from cli.commands.init import host_name
from cli.commands.up_down import start_node
from cli.output import diagnostics
from mesh.core.errors import Denied, LocalError, MeshError, UsageError
from mesh.worker.git.repository import WORKTREES, Repository
from mesh.worker.project import acceptance
from mesh.worker.project.file import PATH, Values, render
from mesh.worker.project.setting import as_git
from mesh.worker.project.table import SETTINGS
from mesh.worker.sandbox.sandbox import INSIDE
from mesh.worker.setup import by_products

_HOSTS: Final = "sandbox.hosts"


def own_clone() -> Repository:
    """Return the current clone. Raises Denied in a task."""
    repository = Repository.open(Path.cwd())
    if {INSIDE, "MESH_TASK_ID"} & os.environ.keys() or repository.top.parent.name == WORKTREES:
        raise Denied(
            "a task cannot change the set-up of its worker",
            hint="run `mesh setup` yourself, in your own checkout",
        )
    return repository


def set_up(
    app: App,
    agent: str | None,
    words: Sequence[str],
    *,
    is_confirmed: bool,
    wish: Unattended | None = None,
) -> int:
    """Set the current clone up, and return the exit code. Every step can be repeated."""
    plan = make_plan(app, own_clone(), agent, words)
    if wish and plan.has_mesh:
        plan.unattended = unattended.missing(app, plan.project.id, wish)
    elif wish:
        plan.unattended = Unattended(wish.usd or unattended.DEFAULT_USD)
    if is_confirmed:
        plan.values = _without_private_grants(app, plan)
    steps = list(plan.steps())
    _say(app, "\n".join(plan.found))
    if steps:
        trial = "try the set-up command, the check and the agent's login (one short request)"
        _say(app, "\nmesh setup will:\n" + "\n".join(f"  - {step}" for step in (*steps, trial)))
        if not (is_confirmed or sys.stdin.isatty()):
            raise UsageError("there is no terminal at which to ask", hint="to agree, add --yes")
        if not (is_confirmed or _ask("continue?")):
            raise LocalError("nothing was changed", hint=f"to choose other values, write {PATH}")
    is_open = plan.project.is_new and not (wish or is_confirmed)
    if is_open and (not plan.has_mesh or unattended.may_offer(app, plan.project.id)):
        plan.unattended = unattended.ask(app)
    data = _apply(app, plan)
    findings = _try(app, plan, is_confirmed=is_confirmed).findings
    code = int(not all(finding.ok for finding in findings))
    data |= {"changed": bool(steps), "settings": dict(plan.values)}
    data["trial"] = diagnostics.as_data(findings)
    with suppress(MeshError):  # An older node has none.
        app.call("warnings")
    data["unattended"], waits = unattended.describe(app, plan.project.id)
    app.done(data, f"{diagnostics.as_text(findings)}\n\n{_ending(plan, code, waits)}", code=code)
    return code


def _say(app: App, text: str) -> None:
    app.note(printable(text))


def _ask(question: str) -> bool:
    print(f"{printable(question)} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


def _without_private_grants(app: App, plan: Plan) -> Values:
    """Return the file's values, without further entries that expose files or variables."""
    values = dict(plan.values)
    for grant in plan.grants():
        if grant.needs_person:
            earlier = as_git(grant.old or ())
            values[grant.name] = tuple(filter(earlier.__contains__, as_git(grant.new or ())))
            app.warning(f"--yes does not accept {grant}; run `mesh setup` at a terminal for that")
    return {name: value for name, value in values.items() if value != ()}


def _apply(app: App, plan: Plan) -> dict[str, Any]:
    repository, recovery_code = plan.repository, None
    if not plan.has_mesh:
        from mesh.node.setup import init_mesh  # noqa: PLC0415 - slow to import

        with interrupts.deferred():
            now_ms = time.time_ns() // 1_000_000
            recovery_code = init_mesh(app.home.path, host_name(), now_ms).recovery_code
            app.note(
                f"✓ created the mesh {host_name()}; recovery code: {recovery_code}\n  write it "
                "down, it is not shown again: with it, another member can take over (mesh recover)"
            )
    if not plan.is_running:
        app.note(f"✓ the node is up at {', '.join(start_node(app)['listen'])}")
    plan.project = link_project(app, repository, plan.project)
    if plan.unattended:
        unattended.apply(app, plan.project.id, plan.unattended)
    if plan.writes_file:
        _write(plan)
    for name, value in plan.local.items():
        repository.git("config", "--local", "--replace-all", SETTINGS[name].git_key, value)
    if plan.agent:
        acceptance.record_agent(repository, plan.agent[0], plan.agent[1:])
    acceptance.accept(repository, plan.values, commit=plan.target.tip)
    return {"project": plan.project.id, "recovery_code": recovery_code}


def _write(plan: Plan) -> None:
    path = plan.repository.top / PATH
    try:
        path.parent.mkdir(exist_ok=True)
        draft = path.with_suffix(".new")
        # The repository may have a link of that name.
        draft.unlink(missing_ok=True)
        draft.write_text(render(plan.values), encoding="utf-8")
        draft.replace(path)
    except OSError as error:
        raise LocalError(
            f"{path} cannot be written: {error.strerror}",
            hint="remove the cause, and run `mesh setup` again",
        ) from None


def _try(app: App, plan: Plan, *, is_confirmed: bool) -> Trial:
    """Run the trial, and again after each host that the user allows."""

    def may_ignore(patterns: Sequence[str]) -> bool:
        text = f"the commands create files that would land with each task: {' '.join(patterns)}"
        _say(app, text)
        question = "have git ignore them in this clone (.git/info/exclude)?"
        if is_agreed := is_confirmed or (sys.stdin.isatty() and _ask(question)):
            by_products.ignore(plan.repository, patterns)
            app.note("✓ added them to .git/info/exclude")
        return is_agreed

    while True:
        trial = run_trial(app, may_ignore)
        # A script cannot judge a host that the repository's own code has chosen.
        offered = trial.refused if sys.stdin.isatty() and not is_confirmed else ()
        allowed = [host for host in offered if _ask(f"the sandbox refused {host}; allow it?")]
        if not allowed:
            return trial
        _allow(app, plan, allowed)
        # The next run may have the same things to say.
        app.warned.clear()


def _allow(app: App, plan: Plan, hosts: Sequence[str]) -> None:
    """Add *hosts* to a file that is as it was generated, and otherwise only to this clone."""
    repository, path = plan.repository, plan.repository.top / PATH
    if plan.is_own_file and path.read_bytes() == render(plan.values).encode():
        plan.values = {**plan.values, _HOSTS: (*as_git(plan.values.get(_HOSTS, ())), *hosts)}
        _write(plan)
        acceptance.accept(repository, plan.values, commit=plan.target.tip)
        app.note(f"✓ added to hosts in {PATH}")
        return
    for host in hosts:
        repository.git("config", "--local", "--add", SETTINGS[_HOSTS].git_key, host)
    app.note(f"✓ allowed in this clone; for all machines, add it to hosts in {PATH}")


def _ending(plan: Plan, code: int, waits: Sequence[str]) -> str:
    if code:
        return "the settings are saved, but the trial run failed; after the remedy: mesh setup"
    lines = [f"✓ {plan.repository.top} is set up, with the project {plan.project.title}"]
    lines += [f"  {line}" for line in waits]
    if plan.is_own_file:
        lines.append(f"  commit and push {PATH}, so that every machine uses it")
    return "\n".join([*lines, "  next: mesh create 'A first task', then mesh work"])
