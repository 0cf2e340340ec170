"""
Texts that a restricted member must never have, and the places in which to look for them.

A *canary* names the operation and the argument that it was given to, so a finding says what leaks.
"""

import base64
import json
import re
import sqlite3
import zlib
from contextlib import closing, suppress
from contextvars import ContextVar
from itertools import takewhile

import mesh
from capability import boxes, envelopes
from mesh.channel import Channel, Message
from mesh.features.imports.items import Item, pack
from mesh.operations.specs import OPERATIONS
from mesh.testing import Cluster
from tests.mesh.api.generated_calls import ELSEWHERE, PARENT, TARGET, Call, calls_of_operation

_CANARY = re.compile(rb"canary([a-z_0-9]+?)zz", re.IGNORECASE)
_BASE64 = re.compile(rb"[A-Za-z0-9+/]{24,}={0,2}")
_ZLIB = re.compile(rb"\x78[\x01\x5e\x9c\xda]")

#: These act on the node or on the machine, and write nothing but grants to the log.
NOT_CALLED = {
    *("network", "forget", "backup", "prune", "leave", "handover", "down", "approve", "recover"),
    *("watch", "file_get", "spawn", "register", "stop", "restart", "ui"),
}
#: The texts that the security page lists as visible: names of members, sessions and roles, the
#: reasons of revocations, and the root's own fields.
VISIBLE = {"invite", "grant", "rename", "role", "restrict", "revoke", "token_create", "kind_add"}
#: Values with which more calls are accepted than with the generated ones.
_VALUES = {
    **dict.fromkeys(("commit", "base", "delivered", "tree", "head", "onto"), "a" * 40),
    "repository": "b" * 40,
    "branch": "main",
    "target": "main",
    "era": "0",
    "seconds": 0,
    "cron": "0 3 * * *",
    "rate": "9/1m",
    "until": "now",
    "value": '"yes"',
    "type": "built",
    "content": base64.b64encode(b"text").decode(),
    "timeout": "0s",
    "when": "priority = 4",
}
_TRIGGER = {"type": "event", "when": "priority = 4", "create": "Task", "name": None}
#: What single operations need besides.
_ARGUMENTS = {
    "trigger_add": _TRIGGER,
    "escalation_set": {"whom": ["office"], "on": PARENT},
    "gate_add": {"review": "Is it right?"},
    "plan_add": {"keep": ["file"]},
    "budget_set": {"cost": 1},
    "change_begin": {"target": "main", "via": "origin"},
    "import_items": {"name": "list"},
    "file_read": {"file": TARGET},
    "file_show": {"file": TARGET},
    "search": {"text": "canary"},
    "recall": {"text": "canary"},
}
_CHANGE = {"repository": "b" * 40, "base": "c" * 40, "commit": "a" * 40}
_CLAIMED = (Call("claim", {"node": TARGET}),)
_BEGUN = (
    *_CLAIMED,
    Call(
        "change_begin", {"node": TARGET, "repository": "b" * 40, "target": "main", "via": "origin"}
    ),
)
_DELIVERED = (
    *_BEGUN,
    Call("change_record", {"node": TARGET, **_CHANGE}),
    Call("done", {"node": TARGET, "commit": "a" * 40}),
)
#: The calls that prepare the task of an operation. By default it is claimed.
_PREPARATIONS = {
    **dict.fromkeys(("claim", "steal", "loop_take", "worker_claim"), ()),
    "answer": (*_CLAIMED, Call("ask", {"node": TARGET, "text": "Which?"})),
    "change_record": _BEGUN,
    **dict.fromkeys(("landing_claim", "landing_wait", "review"), _DELIVERED),
    **dict.fromkeys(
        ("landing_receipt", "landing_reject", "landing_hold", "landing_accept"),
        (*_DELIVERED, Call("landing_claim", {"node": TARGET, "commit": "a" * 40})),
    ),
}
#: These arguments take their text inside a document.
_FORMS = {
    "json": json.dumps,
    "plan": lambda text: json.dumps([{"title": text}]),
    "base64": lambda text: base64.b64encode(text.encode()).decode(),
    "items": lambda text: base64.b64encode(pack([Item(text, text, "task")])).decode(),
    "condition": lambda text: f"title = {text}",
}
_FORM_OF = {
    **dict.fromkeys(("input", "value", "data", "result"), "json"),
    **dict.fromkeys(("plan", "subtasks"), "plan"),
    **dict.fromkeys(("when", "where"), "condition"),
    "content": "base64",
    "import_items.content": "items",
}


def canary(*names):
    return f"canary{'_'.join(names)}zz"


def _plain_arguments(operation):
    """Return arguments that are likely to be accepted, and that name no path and no program."""
    names = {it.name: it for it in operation.arguments}
    args = next(calls_of_operation(operation)).args
    args = {it: args[it] for it in args if not names[it].is_path and it not in {"spawn", "run"}}
    for name, value in _VALUES.items():
        if name in args or (name in names and name in {"seconds", "timeout"}):
            args[name] = 0 if names[name].type == "number" else value
    return args | _ARGUMENTS.get(operation.name, {})


def planting_calls(operation, stage):
    """Yield a call of *operation* for each text argument, with a canary in that argument."""
    base = _plain_arguments(operation)
    for argument in operation.arguments:
        name = argument.name
        if argument.is_path or argument.choices or name == "spawn":
            continue
        text = canary(operation.name, name, stage)
        values = {"text": [text], "texts": [[text]], "pairs": [{text: text}]}.get(argument.type, [])
        form = _FORM_OF.get(f"{operation.name}.{name}") or _FORM_OF.get(name)
        if form and argument.type == "text":
            values.append(_FORMS[form](text))
        yield from (Call(operation.name, base | {name: it}) for it in values)


def plant(m, project, stage, operations):
    """Try each such call below *project*. After one is accepted, the next gets a new task."""
    for operation in map(OPERATIONS.get, operations):
        if operation.name in NOT_CALLED | VISIBLE:
            continue
        is_read = operation.effect == "read"
        ids = dict.fromkeys((TARGET, PARENT, ELSEWHERE), project.id) if is_read else None
        for call in planting_calls(operation, stage):
            ids = ids or _new_target(m, project, operation)
            with suppress(mesh.MeshError):
                m.ask(call.name, **call.with_ids(ids).args)
                ids = ids if is_read else None


def _new_target(m, project, operation):
    # A call may pause the folder, or give it a gate.
    folder = m.create("Folder", kind="project", under=project)
    ids = {TARGET: m.create("Task", under=folder).id, PARENT: folder.id, ELSEWHERE: project.id}
    for call in _PREPARATIONS.get(operation.name, _CLAIMED):
        m.ask(call.name, **call.with_ids(ids).args)
    return ids


def answers(m, items):
    """Return what every reading operation tells *m* about the mesh, and about each of *items*."""
    texts = []
    for operation in OPERATIONS.values():
        if operation.effect == "write" or operation.name in NOT_CALLED | VISIBLE:
            continue
        call = Call(operation.name, _plain_arguments(operation))
        aimed = (call.with_ids(dict.fromkeys((TARGET, PARENT), it)).args for it in items)
        for args in {json.dumps(it): it for it in aimed}.values():
            try:
                texts.append(json.dumps(m.ask(call.name, **args), default=str))
            except mesh.MeshError as error:
                texts.append(f"{error.message} {error.hint}")
    return "\n".join(texts).encode()


def stored_in(home):
    """Yield each file of a home, and each value of its databases, which may span pages."""
    for path in filter(lambda it: it.is_file(), sorted(home.rglob("*"))):
        with suppress(FileNotFoundError):
            # Closing a database's file would drop the locks of the node in this process.
            if not path.name.endswith((".db", "-shm", ".lock")):
                yield path.read_bytes()
            elif path.suffix == ".db":
                with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True)) as database:
                    yield database.serialize()
                    yield from _values(database)


def _values(database):
    tables = database.execute("select name from sqlite_schema where rootpage and type = 'table'")
    for (table,) in tables.fetchall():
        for row in database.execute(f'select * from "{table}"'):
            yield from (it for it in row if isinstance(it, bytes))


def found_in(blobs):
    """Return the canaries in *blobs*, also in what is compressed or in base64 there."""
    return {
        name.decode().lower()
        for blob in blobs
        for part in _unpacked(blob, depth=3)
        for name in _CANARY.findall(part)
    }


def _unpacked(blob, depth):
    yield blob
    if not depth:
        return
    view = memoryview(blob)
    # A box has a codec byte, and then deflate without a header.
    streams = [(1, -zlib.MAX_WBITS), *((it.start(), zlib.MAX_WBITS) for it in _ZLIB.finditer(blob))]
    for start, wbits in streams:
        with suppress(zlib.error):
            yield from _unpacked(_inflated(view[start:], wbits), depth - 1)
    for text in _BASE64.findall(blob):
        with suppress(ValueError):
            yield from _unpacked(base64.b64decode(text), depth - 1)


def _inflated(data, wbits):
    """Read in pieces, since zlib would copy all that follows the stream."""
    inflater = zlib.decompressobj(wbits)
    pieces = (data[at : at + 4_096] for at in range(0, len(data), 4_096))
    return b"".join(map(inflater.decompress, takewhile(lambda _: not inflater.eof, pieces)))


def tap(monkeypatch, name):
    """Return a growing set of all that the cluster's node *name* receives or decrypts."""
    node = ContextVar("node", default="")
    seen = set()
    set_clock, receive = Cluster._set_clock, Channel.receive

    async def note_node(cluster, named, *rest):
        node.set(named)
        await set_clock(cluster, named, *rest)

    def noting_messages(channel, data):
        events = receive(channel, data)
        if node.get() == name:
            seen.update(bytes(it.data) for it in events if isinstance(it, Message))
        return events

    def noting(decrypt):
        def call(*args):
            plain = decrypt(*args)
            if node.get() == name:
                seen.add(plain)
            return plain

        return call

    monkeypatch.setattr(Cluster, "_set_clock", note_node)
    monkeypatch.setattr(Channel, "receive", noting_messages)
    for module in (boxes, envelopes):
        function = "crypto_aead_xchacha20poly1305_ietf_decrypt"
        monkeypatch.setattr(module, function, noting(getattr(module, function)))
    return seen
