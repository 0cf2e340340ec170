"""Real nodes: a restricted member reads its subtree with its history, and relays the rest."""

from mesh.features.pruning import conversion
from tests.encrypted.nodes import (
    add,
    agree,
    grant,
    grants_of,
    invited,
    office,
    revoke,
    stored_text,
    title_of,
    titles,
)
from tests.mesh.node.pruned import finish, offline, prune, running
from tests.waiting import until


async def test_a_conversion_changes_no_item_and_keeps_the_signed_bodies(tmp_path):
    async with office(tmp_path) as (anna, _, _):
        before = anna.replica.state_hash()
        signed = {it.entry.id: it.entry.body for it in anna.replica.entry_store.reader.entries()}
        await conversion.convert(anna)
        entries = anna.replica.entry_store
        converted = [it.entry for it in entries.reader.entries() if it.entry.header.lane]
        assert converted and all(entries.plain_body(it) == signed[it.id] for it in converted)
        assert not any(b"SECRET" in it.body for it in converted)
        assert anna.replica.state_hash() == before
    async with offline(anna.home.path) as anna:
        assert anna.replica.state_hash() == before


async def test_a_restricted_member_works_on_its_subtree_and_relays_the_rest(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        branch = await invited(anna, tmp_path / "branch")
        async with running(branch, anna) as ben:
            await agree(anna, ben)
            async with running(await invited(anna, tmp_path / "rent", website), anna) as carl:
                await agree(anna, ben, carl)
        async with running(carl.home.path, anna) as carl:
            await add(anna, payroll, "SECRET after")
            await finish(carl, await add(carl, website, "page after"))
            await agree(anna, carl)
    async with running(carl.home.path) as carl, running(branch, carl) as ben:
        await agree(ben, carl)
        assert titles(carl) == {"Website", "page before", "page after"}
        assert titles(ben) > {"SECRET after", "page after"}
        assert b"SECRET" not in stored_text(carl)


async def test_a_grant_opens_the_history_and_a_revocation_closes_what_follows(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        home = await invited(anna, tmp_path / "rent", website)
        async with running(home, anna) as carl:
            await agree(anna, carl)
            given = await grant(anna, carl, payroll)
            await agree(anna, carl)
            assert "SECRET before" in titles(carl)
        async with running(home, anna) as carl:
            assert "SECRET before" in titles(carl)
            await revoke(anna, given)
            hidden = await add(anna, payroll, "LATER")
            await add(anna, website, "page after")
            await agree(anna, carl)
            assert "page after" in titles(carl)
            assert title_of(carl, hidden) is None


async def test_a_newcomer_needs_one_share_for_all_epochs(tmp_path):
    async with office(tmp_path) as (anna, _, website):
        for number in range(3):
            async with running(await invited(anna, tmp_path / f"r{number}", website), anna) as carl:
                await agree(anna, carl)
                await add(carl, website, f"page {number}")
                await agree(anna, carl)
            await revoke(anna, *grants_of(carl))
        async with running(await invited(anna, tmp_path / "last", website), anna) as dora:
            await agree(anna, dora)
            keychain = dora.replica.entry_store.keychain
            assert titles(dora) > {"page before", "page 0", "page 1", "page 2"}
            assert (len(keychain.held), len(keychain.epochs.shares_to[dora.node_key])) == (4, 1)


async def test_a_pruning_leaves_each_operation_in_its_box(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        home = await invited(anna, tmp_path / "rent", website)
        async with running(home, anna) as carl:
            done = [await add(anna, it, "old") for it in (payroll, website)]
            for task in done:
                await finish(anna, task)
            await agree(anna, carl)
            await prune(anna, done)
            await agree(anna, carl)
            assert titles(carl) == {"Website", "page before"}
            assert b"SECRET" not in stored_text(carl)


async def test_an_absent_members_plain_entries_wait_for_the_keeper(tmp_path):
    async with office(tmp_path) as (anna, payroll, website):
        laptop = await invited(anna, tmp_path / "laptop")
        async with running(laptop, anna) as ben:
            await agree(anna, ben)
        async with offline(laptop) as ben:
            await add(ben, payroll, "SECRET offline")
            await add(ben, website, "page offline")
        rent = await invited(anna, tmp_path / "rent", website)
        async with running(rent, anna) as carl:
            await agree(anna, carl)
    async with running(rent) as carl, running(laptop, carl) as ben:
        await until(lambda: conversion.is_converted(ben.replica) and not ben.pruner.rewrite)
        await add(ben, website, "page later")
        assert conversion.unencrypted(ben.replica) == 4
        async with running(anna.home.path, ben) as anna:
            await until(lambda: "page later" in titles(anna))
            assert b"SECRET" not in stored_text(carl)
            await conversion.encrypt_rest(anna)
            await agree(anna, ben, carl)
            assert titles(carl) == {"Website", "page before", "page offline", "page later"}
            assert b"SECRET" not in stored_text(carl)
            assert conversion.unencrypted(ben.replica) == 0
