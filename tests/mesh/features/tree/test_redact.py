"""A redacted secret disappears from every view, on every node."""

import json
import re

import pytest
from attrs import evolve

from mesh.core.errors import Denied, NotFound, UsageError
from mesh.worknode.syntax.redaction import replace_secrets
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.integration
SECRET = "kq7Zr2-live-93bXw"


async def views(member, task):
    """Return the output of each way to read *task*, by operation."""
    calls = {
        "show": {"node": task},
        "history": {"node": task},
        "sql": {"query": "select * from worknodes"},
        **{name: {} for name in ("list", "tree", "audit", "export", "log", "prime", "report")},
    }
    outputs = {}
    for name, args in calls.items():
        emitted = []

        async def emit(item, emitted=emitted):
            emitted.append(item)

        listener = Member(evolve(member.context, emit=emit, has_listener=True))
        outputs[name] = json.dumps([await listener.do(name, **args), emitted])
    return outputs


async def test_every_view_hides_the_secret_until_it_is_undone(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("Deploy", description=f"Use {SECRET} to log in")
        await anna.do("comment", node=task, text=f"The key is {SECRET}.")
        await anna.do("claim", node=task)
        await anna.do("done", node=task, result=f"Logged in with {SECRET}")
        await mesh.agree(anna, ben)
        leaks = {name for name, text in (await views(ben, task)).items() if SECRET in text}
        assert leaks >= {"show", "history", "list", "export"}

        result = await anna.do("redact", node=task, secret=f"{SECRET}\n")
        assert result["redacted"]
        await mesh.agree(anna, ben)
        for member in (anna, ben):
            assert not [
                name for name, text in (await views(member, task)).items() if "kq7Z" in text
            ]
            assert await member.do("list", text="kq7Zr2") == []
        fields = (await ben.do("show", node=task))["fields"]
        assert fields["description"] == "Use (redacted) to log in"

        await anna.do("redact", node=task, secret=SECRET, undo=True)
        fields = (await anna.do("show", node=task))["fields"]
        assert SECRET in fields["description"] and SECRET in fields["comments"][0]["text"]


async def test_refusals_change_nothing(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        task = await mesh.anna.new("Deploy", description=SECRET)
        ben = await mesh.join("ben", role="worker")
        with pytest.raises(UsageError, match="at least 8"):
            await mesh.anna.do("redact", node=task, secret="kq7")
        with pytest.raises(NotFound, match="does not occur"):
            await mesh.anna.do("redact", node=task, secret="never-written")
        with pytest.raises(Denied):
            await ben.do("redact", node=task, secret=SECRET)
        assert (await ben.do("show", node=task))["fields"]["description"] == SECRET


@pytest.mark.parametrize("tail", ["/Cc3Dd4Ee5/Ff6", '_"Cc3"*Dd4', "  Cc3\\Dd4", "Cc3Dd4" * 40])
async def test_titles_paths_and_exports_keep_no_part_of_the_secret(tmp_path, tail):
    secret = f"kq7Zr2Bb{tail}"
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        task = await anna.new("Deploy", description=f"Use {secret}")
        await anna.new("Below", under=await anna.new(f"Rotate {secret}"))
        await anna.do("ask", node=task, text=f"Is the key {secret} still valid?")
        await anna.do("remember", text=f"The key is {secret}")
        await anna.do("redact", node=task, secret=secret)
        outputs = await views(anna, task)
        for name in ("csv", "md"):
            outputs[name] = (await anna.do("export", format=name))["text"]
        for name, text in outputs.items():
            # The audit shows the redaction's pointer, a random hash, in base64.
            readable = re.sub(r'"bytes": "[^"]*"', "", text)
            assert not re.findall(".{0,80}(?:kq7Z|Cc3).{0,80}", readable), name
        assert (await anna.do("show", node="Rotate (redacted)/Below"))["title"] == "Below"


def test_the_start_of_a_secret_is_hidden_only_where_a_text_was_cut():
    secrets = ["the password is hunter2"]
    kept = ["the password", "Change the password today. " * 4]
    assert replace_secrets(kept, secrets) == kept
    assert replace_secrets("1: the password is hun… 2", secrets) == "1: (redacted)… 2"
