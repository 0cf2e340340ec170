"""The escalation that announces a task's question."""

from __future__ import annotations

import os

from capability.ids import CLASS_OWN, NONCE_BYTES, WorknodeId, own_key, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.features.agents.questions import question_alert_write
from mesh.features.memory.handlers import caller_name
from mesh.features.memory.messages import PEOPLE
from mesh.operations.context import Context
from mesh.triggers.effects import ESCALATES
from mesh.triggers.escalations import KIND
from mesh.worknode.syntax.text import node_value


def escalation_writes(
    context: Context, parent: WorknodeId, task_id: WorknodeId, title: str, body: str
) -> list[Write]:
    """Return the writes that tell all people of a task's question, until it is answered."""
    nonce = os.urandom(NONCE_BYTES)
    key = own_key(context.node.node_key, nonce)
    alert = worknode_id(parent, CLASS_OWN, key)
    message = worknode_id(alert, CLASS_OWN, key)
    return [
        Create(parent, KIND, nonce=nonce),
        SetRegister(alert, NS_PLAIN, "title", title),
        SetRegister(alert, NS_PLAIN, ESCALATES, True),
        question_alert_write(alert),
        AddToSet(alert, NS_PLAIN, "related", node_value(task_id)),
        Create(alert, "message", nonce=nonce),
        SetRegister(message, NS_PLAIN, "title", title),
        SetRegister(message, NS_PLAIN, "body", body),
        SetRegister(message, NS_PLAIN, "sender", caller_name(context)),
        SetRegister(message, NS_PLAIN, "_called", PEOPLE),
        AddToSet(message, NS_PLAIN, "recipients", PEOPLE),
    ]
