"""Kills, repairs, new keys, recoveries, snapshots, redactions and sums in an encrypted mesh."""

import os
import shutil
import signal
import sys
from types import SimpleNamespace

import pytest
import trio
from attrs import evolve

from capability.keys import SeedSigner
from mesh.core.writes import SetRegister
from mesh.features.budgets.pruned_spending import PrunedSpending
from mesh.features.monitoring.checks import CHECKS
from mesh.features.pruning.conversion import convert
from mesh.node import bootstrap_verify, crashpoints
from mesh.node.bootstrap_checks import find_problems
from mesh.node.clock import wall_ms
from mesh.node.invitations import issue_ticket
from mesh.node.rekey import rekey_home
from mesh.node.repair import repair_home
from mesh.node.setup import init_mesh
from mesh.operations.context import Context
from mesh.replica.bootstrap import backfill, sender
from mesh.replica.write.sharing import Sharing
from mesh.storage import Home
from mesh.worknode.syntax.redaction import secrets_of
from mesh.worknode.syntax.text import id_text
from tests.encrypted.nodes import (
    add,
    agree,
    grant,
    grants_of,
    invited,
    office,
    revoke,
    stored_text,
    terms_for,
    title_of,
    titles,
)
from tests.mesh.features.members import Member
from tests.mesh.node.pruned import offline, running
from tests.mesh.node.snapshots import bootstrap_home, in_log
from tests.waiting import until

pytestmark = pytest.mark.full
POINTS = [
    it if it in {"pruning_built", "pruning_renamed"} else pytest.param(it, marks=pytest.mark.slow)
    for it in crashpoints.PRUNING_NAMES
]


def member(node):
    return Member(Context(node, is_running=True))


@pytest.mark.parametrize("point", POINTS)
async def test_a_kill_during_the_conversion_loses_and_leaks_nothing(tmp_path, point):
    async with office(tmp_path) as (anna, _, website):
        home = anna.home.path
    command = sys.executable, "-m", "tests.encrypted.converting", home
    environment = {**os.environ, crashpoints.VARIABLE: point}
    ended = await trio.run_process(command, env=environment, capture_stdout=True, check=False)
    assert ended.returncode == -signal.SIGKILL
    async with running(home) as anna:
        assert titles(anna) > {"SECRET before", *ended.stdout.decode().split()}
        assert not anna.replica.entry_store.ledger.links.has_restricted
        async with running(await invited(anna, tmp_path / "rent", website), anna) as carl:
            await agree(anna, carl)
            assert titles(carl) == {"Website", "page before"}
            assert b"SECRET" not in stored_text(carl)


@pytest.mark.parametrize("is_restricted", [False, True])
async def test_a_home_that_was_copied_back_signs_its_unsent_work_again(tmp_path, is_restricted):
    async with office(tmp_path) as (anna, _, website):
        await convert(anna)
        home = await invited(anna, tmp_path / "rent", website if is_restricted else None)
        async with running(home, anna) as carl:
            await agree(anna, carl)
        shutil.copytree(home, tmp_path / "copy")
        async with running(home, anna) as carl:
            await add(carl, website, "sent")
            await agree(anna, carl)
        shutil.rmtree(home)
        shutil.copytree(tmp_path / "copy", home)
        async with offline(home) as carl:
            unsent = await add(carl, website, "unsent")
        async with running(home, anna) as carl:
            await until(lambda: carl.replica.writer.blocked)
        repair_home(Home(home))
        async with running(home, anna) as carl:
            await until(lambda: not carl.replica.writer.blocked)
            await agree(anna, carl)
            assert titles(anna) > {"sent", "unsent"} and not anna.replica.forked()
        async with offline(home) as carl:
            entries = carl.replica.entry_store
            assert entries.touching(website) and len(entries.touching(unsent)) == 2


async def test_a_new_key_writes_again_what_only_its_old_one_could_read(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        await convert(anna)
        home = await invited(anna, tmp_path / "laptop")
        async with running(home, anna) as ben:
            await agree(anna, ben)
            async with running(await invited(ben, tmp_path / "rent", website), ben) as carl:
                await agree(anna, ben, carl)
        async with offline(home) as ben:
            await revoke(ben, *grants_of(carl))
            await add(ben, payroll, "in an epoch that was never sent")
        ticket = await issue_ticket(anna, terms_for(anna), ())
        rekey_home(Home(home), ticket, wall_ms(), accept_absent=True)
        async with running(home, anna) as ben:
            await until(lambda: "in an epoch that was never sent" in titles(anna))
            await agree(anna, ben)


async def test_the_recovery_code_opens_the_mesh_when_no_full_reader_is_left(tmp_path):
    code = init_mesh(tmp_path / "office", "acme", wall_ms()).recovery_code
    async with running(tmp_path / "office") as anna:
        root = anna.replica.store.root
        website = await add(anna, root, "Website", "project")
        await add(anna, root, "SECRET")
        async with running(await invited(anna, tmp_path / "rent", website), anna) as carl:
            await agree(anna, carl)
    async with running(carl.home.path) as carl:
        await member(carl).do("recover", code=code, alone=True, yes=True)
        assert titles(carl) == {"Website", "SECRET"}
        later = await add(carl, root, "later")
        entries = carl.replica.entry_store
        epoch = entries.keychain.epoch_of(entries.read(entries.touching(later)[0]))
        assert epoch not in anna.replica.entry_store.keychain.held


async def test_only_a_full_reader_joins_from_a_snapshot(tmp_path, monkeypatch):
    async def in_process(copy, check):
        return find_problems(copy, check)

    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    monkeypatch.setattr(backfill, "START_DELAY_MS", 0)
    monkeypatch.setattr(bootstrap_verify, "POLL_S", 0.01)
    monkeypatch.setattr(bootstrap_verify, "_run_check", in_process)
    async with office(tmp_path) as (anna, payroll, website):
        rent = await invited(anna, tmp_path / "rent", website)
        await add(anna, payroll, "SECRET after")
        assert not await bootstrap_home(rent, anna.listen_addresses)
        branch = await invited(anna, tmp_path / "branch")
        assert await bootstrap_home(branch, anna.listen_addresses)
        async with running(branch, anna) as ben:
            assert titles(ben) == titles(anna)
            await until(lambda: in_log(ben, "loan.checked") or in_log(ben, "loan.false"))
            assert not in_log(ben, "loan.false")
            await add(ben, payroll, "by ben")
            await agree(anna, ben)


async def test_a_redaction_hides_its_text_from_each_reader_and_a_pruning_erases_it(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        early = await add(anna, website, "has sk-early-0123456789")
        await member(anna).do("redact", node=id_text(early), secret="sk-early-0123456789")
        async with running(await invited(anna, tmp_path / "rent", website), anna) as carl:
            texts = {payroll: "SECRET " * 9, early: "has sk-later-0123456789"}
            await anna.submit([SetRegister(item, 0, "note", it) for item, it in texts.items()])
            await member(anna).do("redact", node=id_text(early), secret="sk-later-0123456789")
            await agree(anna, carl)
            assert "sk-early" not in title_of(carl, early)
            assert secrets_of(carl.replica) == secrets_of(anna.replica) == ["sk-later-0123456789"]
            await member(anna).do("prune", older_than="1000d", yes=True)
            await agree(anna, carl)
            assert "sk-later" not in carl.replica.store.value(early, 0, "note")
            assert secrets_of(carl.replica) == []


async def test_a_member_learns_the_pruned_spending_of_its_subtrees_only(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        home = await invited(anna, tmp_path / "rent", website)
        async with running(home, anna) as carl:
            for project, cost in ((payroll, 7.0), (website, 2.0)):
                task = await member(anna).new("paid", under=id_text(project))
                await member(anna).do("claim", node=task)
                await member(anna).do("usage_record", node=task, attempt=1, cost=cost)
                await member(anna).do("done", node=task)
                await member(anna).do("archive", node=task)
                await agree(anna, carl)
                await member(anna).do("prune", node=task, yes=True)
            await agree(anna, carl)

            def spent(node):
                return PrunedSpending.of(node).used(node.replica.store.root, 0).cost_micros

            assert (spent(anna), spent(carl)) == (9_000_000, 2_000_000)
            assert "spending" not in carl.replica.store.manifest.notes
            await grant(anna, carl, payroll)
            await agree(anna, carl)
            assert spent(carl) == 9_000_000


async def test_a_member_follows_the_pruning_of_a_task_whose_end_it_could_not_read(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        home = await invited(anna, tmp_path / "rent", website)
        async with running(home, anna) as carl:
            await agree(anna, carl)
            given = await grant(anna, carl, payroll)
            task = id_text(await add(anna, payroll, "open"))
            await agree(anna, carl)
            await revoke(anna, given)
            await member(anna).do("archive", node=task)
            await until(lambda: carl.replica.frontier_hash() == anna.replica.frontier_hash())
            await member(anna).do("prune", node=task, yes=True)
            await until(lambda: carl.prunings.own == anna.prunings.own)


async def test_a_wrong_share_raises_an_alert_until_its_giver_is_revoked(tmp_path, monkeypatch):
    [check] = (it for it in CHECKS if it.name == "keys")
    async with office(tmp_path) as (anna, _, website):
        await convert(anna)
        async with running(await invited(anna, tmp_path / "branch"), anna) as ben:
            await agree(anna, ben)
            right = Sharing._share

            def share(sharing, *row):
                found = right(sharing, *row)
                is_bens = sharing is ben.replica.writer.sharing and row[1] == website
                return evolve(found, cipher=found.cipher[::-1]) if is_bens else found

            monkeypatch.setattr(Sharing, "_share", share)
            await grant(ben, SimpleNamespace(node_key=SeedSigner(bytes(32)).public), website)
            [problem] = await until(lambda: check.probe(anna, ""))
            assert problem.found == "branch has given a member a wrong key"
        await revoke(anna, *grants_of(ben))
        assert await check.probe(anna, "") == []
