"""
Whether a target passes its check, according to the landers that have run it.

Each node keeps its latest finding on a target in a register of its own. A failure that another
machine's pass of the same tree and command contradicts is that machine's fault. Otherwise the
target fails, until a later finding says that it passes.

A tree that fails where it has passed points to that machine's environment. It gets no repair task,
unless the check was sealed off from the machine, or fails on another one too. A failed set-up
never gets one there, since a registry's outage reaches every machine. For the same reason, a check
that may have failed for want of a host gets none if its tree has passed on any machine.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Final, TypedDict

from capability.ops import NS_PLAIN
from mesh.core.errors import Denied, NotFound
from mesh.core.workers import Circumstance
from mesh.core.writes import SetRegister, Write
from mesh.features.landing.role import FOLDER
from mesh.operations.args import LandingTargetArgs, LandingTargetRecordArgs
from mesh.operations.context import Context
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import from_json, iso
from mesh.worknode.system.folders import folder_named, folder_writes
lazy from mesh.features.landing import repair
lazy from mesh.features.landing.receipts import Receipt, receipt_of
lazy from mesh.features.landing.records import commit_in, mapping_at, require_commit, text_in

_PREFIX: Final = "_check:"
#: A paused lander checks again at least every 30 minutes, so an older finding is of one that quit.
PAUSED_MS_MAX: Final = 3 * 3_600_000


class Finding(TypedDict):
    """
    One machine's latest run of the check on the target alone.

    `blame` is None after a pass, and otherwise `target`, or `machine` if it passes on `passes_on`.
    `has_services` is None from a lander that does not read `start` and `[env]`. With
    `is_setup`, the set-up command has failed, and `command` has not run.
    """

    repository: str
    branch: str
    commit: str
    tree: str | None
    command: str | None
    blame: str | None
    passes_on: str | None
    is_environment: bool
    is_setup: bool
    has_services: bool | None
    output: str
    by: str
    node_id: str
    at_ms: int
    at: str


class Repair(WorknodeRef):
    """The task that is to make a target pass. It `is_automatic` if a lander has created it."""

    stage: Stage | None
    is_automatic: bool


class TargetState(TypedDict):
    """
    The finding by which a target fails, if it does, and those of the landers that paused.

    `passed_at` is when a target that had failed was last found to pass.
    """

    repository: str
    branch: str
    failing: Finding | None
    passed_at: str | None
    repair: Repair | None
    paused: list[Finding]


class Blame(TypedDict):
    """Whose fault a failed check of the target is; see `Finding`."""

    blame: str | None
    passes_on: str | None
    is_environment: bool


def _findings(context: Context) -> Iterator[Finding]:
    replica = context.node.replica
    folder = folder_named(replica.store, FOLDER)
    for key in read_fields(replica, folder).cell_keys() if replica.store.exists(folder) else ():
        stored = mapping_at(replica, folder, key[1]) if key[1].startswith(_PREFIX) else {}
        commit = commit_in(stored.get("commit"))
        at_ms = stored.get("at_ms")
        services = stored.get("has_services")
        if commit is not None and type(at_ms) is int and 0 <= at_ms < 2**47:
            yield {
                "repository": str(stored.get("repository")),
                "branch": str(stored.get("branch")),
                "commit": commit,
                "tree": commit_in(stored.get("tree")),
                "command": text_in(stored.get("command")),
                "blame": text_in(stored.get("blame")),
                "passes_on": text_in(stored.get("passes_on")),
                "is_environment": stored.get("is_environment") is True,
                "is_setup": stored.get("is_setup") is True,
                "has_services": services if isinstance(services, bool) else None,
                "output": text_in(stored.get("output")) or "",
                "by": str(stored.get("by")),
                "node_id": key[1].rpartition(":")[2],
                "at_ms": at_ms,
                "at": iso(at_ms),
            }


def _findings_on(context: Context, repository: str, branch: str) -> list[Finding]:
    own = (f for f in _findings(context) if (f["repository"], f["branch"]) == (repository, branch))
    findings = sorted(own, key=lambda finding: (finding["at_ms"], finding["node_id"]))
    if served := _served_on(findings):
        for finding in findings:
            if finding["blame"] == "target" and finding["has_services"] is None:
                finding["blame"] = "machine"
                finding["passes_on"] = served
    return findings


def _served_on(findings: list[Finding]) -> str | None:
    """Return a machine that has passed the target with services, which old findings lack."""
    last = next((f for f in reversed(findings) if f["has_services"] is not None), None)
    return last["by"] if last and last["has_services"] and last["blame"] is None else None


def target_state(context: Context, repository: str, branch: str) -> TargetState:
    node = context.node
    findings = _findings_on(context, repository, branch)
    last = next((f for f in reversed(findings) if f["blame"] != "machine"), None)
    failing = last if last and last["blame"] else None
    now_ms = node.now().wall_ms
    task = repair.repair_of(context, repository, branch) if failing else None
    return {
        "repository": repository,
        "branch": branch,
        "failing": failing,
        "passed_at": last["at"] if last and not failing else None,
        "repair": None
        if task is None
        else {
            **reference(node.replica, task),
            "stage": node.tasks.stage(task, now_ms),
            "is_automatic": repair.is_automatic(node.replica, task),
        },
        "paused": [
            f for f in findings if f["blame"] == "machine" and now_ms - f["at_ms"] < PAUSED_MS_MAX
        ],
    }


def target_states(context: Context) -> list[TargetState]:
    """Return the state of every target on which a check has ever failed."""
    targets = {(finding["repository"], finding["branch"]) for finding in _findings(context)}
    return [target_state(context, *target) for target in sorted(targets)]


async def show(context: Context, args: LandingTargetArgs) -> TargetState:
    return target_state(context, args["repository"], args["branch"])


async def record(context: Context, args: LandingTargetRecordArgs) -> Blame:
    """Record the outcome of the check on a target, and open or cancel its repair task."""
    node = context.node
    repository = args["repository"]
    branch = args["branch"]
    facts = args["circumstances"]
    has_changed = not args["passed"] and Circumstance.PASSED_HERE in facts
    passes_on = None if args["passed"] or has_changed else _passes_on(context, args)
    if has_changed:
        is_environment = not _is_confirmed(context, args)
    else:
        is_environment = passes_on is None and _is_outage_for_all(context, args)
    has_services = Circumstance.SERVICES in facts if Circumstance.SET_UP in facts else None
    blame = None if args["passed"] else "machine" if passes_on else "target"
    before = target_state(context, repository, branch)
    writes: list[Write] = []
    if blame or before["failing"] or before["paused"]:
        stored = {
            **{name: value for name, value in args.items() if name in Finding.__annotations__},
            "commit": require_commit(args["commit"]),
            "blame": blame,
            "passes_on": passes_on,
            "is_environment": is_environment,
            "is_setup": Circumstance.SETUP_FAILED in facts,
            "has_services": has_services,
            "by": node.name,
            # Later than every finding that this node has seen, whatever their clocks said.
            "at_ms": max(
                [node.now().wall_ms]
                + [f["at_ms"] + 1 for f in _findings_on(context, repository, branch)]
            ),
        }
        name = hashlib.sha256(f"{repository} {branch}".encode()).hexdigest()[:16]
        name = f"{_PREFIX}{name}:{node.node_key.hex()[:16]}"
        folder = folder_named(node.replica.store, FOLDER)
        writes = folder_writes(node.replica.store, FOLDER)
        writes.append(SetRegister(folder, NS_PLAIN, name, from_json(stored)))
    repairs: list[Write] = []
    if blame is None and writes:
        repairs = repair.cancel_writes(context, repository, branch)
    elif blame == "target" and args["repair"] and not is_environment:
        is_new = before["failing"] is None or before["failing"]["is_environment"]
        repairs = repair.create_writes(context, args, is_new=is_new)
    # A lander that is confined to a project cannot write the folder. Its waits still say why.
    for batch in filter(None, (writes, repairs)):
        with suppress(Denied):
            await context.submit(batch)
    return {"blame": blame, "passes_on": passes_on, "is_environment": is_environment}


def _is_confirmed(context: Context, args: LandingTargetRecordArgs) -> bool:
    """Whether a failure is the tree's fault, although the same tree has passed here before."""
    facts = args["circumstances"]
    if Circumstance.SETUP_FAILED in facts or Circumstance.NEEDED_HOSTS in facts:
        return False
    others = _others(context, args).values()
    return Circumstance.SEALED in facts or any(f["blame"] and not f["is_setup"] for f in others)


def _is_outage_for_all(context: Context, args: LandingTargetRecordArgs) -> bool:
    """Whether the check has needed a host, and its tree has passed in some other clone."""
    if args["passed"] or Circumstance.NEEDED_HOSTS not in args["circumstances"]:
        return False
    others = _others(context, args).values()
    return any(f["is_environment"] for f in others) or _passing_receipt(context, args) is not None


def _passing_receipt(context: Context, args: LandingTargetRecordArgs) -> Receipt | None:
    """Return the receipt with which this tree has landed, if it has passed this command then."""
    replica = context.node.replica
    passed = (args["tree"], args["command"], "passed")
    with suppress(NotFound):
        receipt = receipt_of(replica, resolve(replica, args["landed"])) if args["landed"] else None
        if receipt and (receipt["tree"], receipt["command"], receipt["outcome"]) == passed:
            return receipt
    return None


def _others(context: Context, args: LandingTargetRecordArgs) -> dict[str, Finding]:
    """Return other machines' findings on the same tree and command, by node."""
    needs_services = Circumstance.SERVICES in args["circumstances"]
    return {
        finding["node_id"]: finding
        for finding in _findings_on(context, args["repository"], args["branch"])
        if (finding["tree"], finding["command"]) == (args["tree"], args["command"])
        and finding["node_id"] != context.node.node_key.hex()[:16]
        and (finding["has_services"] or not needs_services)
    }


def _passes_on(context: Context, args: LandingTargetRecordArgs) -> str | None:
    """Return another machine on which this tree passed the command, and has not failed it since."""
    own = context.node.node_key.hex()[:16]
    findings = _others(context, args)
    served = _served_on(_findings_on(context, args["repository"], args["branch"]))
    if served and Circumstance.SET_UP not in args["circumstances"]:
        return served
    passes = [finding["by"] for finding in findings.values() if finding["blame"] is None]
    receipt = _passing_receipt(context, args)
    if receipt is not None and receipt["node_id"][:16] not in {own, *findings}:
        passes.append(receipt["by"])
    return passes[0] if passes else None
