"""
Each execution of a node, which LangGraph calls a graph task, as a unit of the current task's run.

A graph task has the same id in each run, since that id follows from a stored checkpoint. Its
namespace ends with the id, and is in the config that LangGraph passes on to all code in the node.
LangChain's callbacks say when a node begins and ends, also in a subgraph that a tool calls.

LangGraph skips finished nodes, so a node's steps are scoped by the id of its graph task. If they
were numbered like other steps, a repeated question would get an earlier node's yes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Any, Final
from uuid import UUID

from langchain_core.messages import ToolMessage
from langchain_core.runnables.config import var_child_runnable_config
from langgraph.errors import GraphBubbleUp

from crdt.classes import define, field, frozen
from mesh.api.sdk.journal import Journal
from mesh.api.sdk.replay.scopes import Scope
from mesh.api.sdk.runs.handler_context import HANDLING
from mesh.integrations.langchain_callbacks import Account, Listener, Meter, Work, callback
from mesh.integrations.langgraph.streams import messages_in

#: The metadata key in a config whose value is the step key of the graph's run.
GRAPH_KEY: Final = "mesh_graph"
_NAMESPACE: Final = "langgraph_checkpoint_ns"


@define(eq=False)
class Graph:
    """
    What the nodes of one run of a graph share.

    Attributes:
        is_from_0_9: Release 0.9.0 has begun the run.
        namespaces: The namespaces of the subgraphs whose checkpoints are stored.
        units: The units whose writes have not been stored, by the ids of their graph tasks.
    """

    scope: Scope
    account: Account
    is_from_0_9: bool = False
    namespaces: set[str] = field(factory=set)
    units: dict[str, Scope] = field(factory=dict)


@frozen(eq=False)
class Node:
    """
    A running graph task.

    Attributes:
        chain: Its id in LangChain's callbacks.
        is_stored: Whether its graph has checkpoints. If not, the graph task gets a new id in each
            run, and `scope` is the scope of the code that has called the graph.
    """

    graph: Graph
    chain: UUID
    namespace: str
    scope: Scope
    is_stored: bool

    @property
    def task_id(self) -> str:
        return self.namespace.rpartition(":")[2]


class Nodes:
    """The graphs and nodes that are running for one run of a task."""

    def __init__(self, journal: Journal) -> None:
        self.journal = journal
        self.graphs: dict[str, Graph] = {}
        self._by_namespace: dict[str, Node] = {}
        self._by_chain: dict[UUID, Node] = {}
        #: The node around each chain or tool that is running inside one.
        self._by_inner_chain: dict[UUID | None, Node] = {}

    def __call__(self) -> Scope | None:
        node = self.current()
        return None if node is None else node.scope

    def around_caller(self) -> Node | None:
        """
        Return the node that the calling code is in.

        A chain that is called with `metadata` of its own, as by a summarizer, loses its node's
        namespace. That chain is known by its id instead, which its callbacks pass on.
        """
        node = self._by_namespace.get(callers_namespace() or "")
        return node or self._by_inner_chain.get(_callers_chain())

    def current(self) -> Node | None:
        """Return the node to which the steps of the calling code belong."""
        node = self.around_caller()
        # If a chain had lost the node's namespace, 0.9.0 stored its steps outside the node. A run
        # that 0.9.0 has begun must look for them there.
        if node and node.graph.is_from_0_9 and node.namespace != callers_namespace():
            return None
        return node

    def begin(self, chain: UUID, name: str | None, metadata: Mapping[str, Any]) -> Work | None:
        if (around := self.around_caller()) is not None:
            self._by_inner_chain[chain] = around
        namespace = metadata.get(_NAMESPACE, "")
        outer = self.current()
        graph = outer.graph if outer else self.graphs.get(metadata.get(GRAPH_KEY, ""))
        # The chains inside a node inherit its metadata.
        is_node = name == metadata.get("langgraph_node") and namespace not in self._by_namespace
        if graph is None or not namespace or not is_node:
            return None
        is_stored = outer is None or _is_stored(outer, namespace, metadata)
        scope = graph.scope if outer is None else self.journal.scope.innermost()
        if is_stored:
            scope = scope.unit(str(name), namespace)
        node = Node(graph, chain, namespace, scope, is_stored)
        self._by_namespace[namespace] = node
        self._by_chain[chain] = node
        if not is_stored:
            return None
        graph.units[node.task_id] = scope
        return Work(self.journal, partial(self._begin, chain, node))

    def note_tool(self, name: str) -> None:
        if (node := self.around_caller()) is not None and node.scope.is_unit:
            node.scope.tools.append(name)

    async def _begin(self, chain: UUID, node: Node) -> None:
        try:
            await self.journal.begin_unit(node.scope)
        except BaseException as error:
            # LangChain reports no end of a chain whose start has raised.
            self._forget(chain)
            await self._fail(node, error)
            raise

    def end(self, chain: UUID, outcome: object) -> Work | None:
        """*outcome* is what the chain has returned or raised."""
        node = self._forget(chain)
        if node is None or not node.is_stored or self.journal.is_settled:
            return None
        if isinstance(outcome, BaseException):
            return Work(self.journal, partial(self._fail, node, outcome))
        return Work(self.journal, partial(self._finish, node, outcome))

    def _forget(self, chain: UUID) -> Node | None:
        self._by_inner_chain.pop(chain, None)
        if (node := self._by_chain.pop(chain, None)) is not None:
            self._by_namespace.pop(node.namespace, None)
        return node

    async def _finish(self, node: Node, output: object) -> None:
        self.journal.end_unit_soon(node.scope)
        await self.journal.report_spending()
        self.journal.check_outcome(node.scope)
        if any(isinstance(it, ToolMessage) and it.status == "error" for it in messages_in(output)):
            self.journal.check_rejection(node.scope)

    async def _fail(self, node: Node, error: BaseException) -> None:
        node.graph.units.pop(node.task_id, None)
        node.scope.has_raised = True
        self.journal.end_unit(node.scope)
        await self.journal.report_spending()
        if not isinstance(error, GraphBubbleUp | asyncio.CancelledError | GeneratorExit):
            await self.journal.outlast_siblings(node.scope)


def _is_stored(outer: Node, namespace: str, metadata: Mapping[str, Any]) -> bool:
    is_functional_task = metadata["langgraph_path"][-1] is True
    if is_functional_task:
        return outer.is_stored
    return namespace.rpartition("|")[0] in outer.graph.namespaces


def callers_namespace() -> str | None:
    """Return the namespace of the graph task that the calling code is in, durable or not."""
    config = var_child_runnable_config.get() or {}
    namespace: str | None = (config.get("metadata") or {}).get(_NAMESPACE)
    return namespace


def _callers_chain() -> UUID | None:
    """Return the id of the innermost chain or tool that the calling code is in."""
    config = var_child_runnable_config.get() or {}
    chain: UUID | None = getattr(config.get("callbacks"), "parent_run_id", None)
    return chain


def _callers_nodes() -> Nodes | None:
    handling = HANDLING.get()
    found = None if handling is None else Journal(handling.task).scope.find_unit
    return found if isinstance(found, Nodes) else None


def current_node() -> Node | None:
    """Return the node of a durable graph that the calling code is in."""
    nodes = _callers_nodes()
    return None if nodes is None else nodes.current()


class _NodeListener(Listener):
    ignore_llm = ignore_chat_model = ignore_retriever = True

    @property
    def ignore_chain(self) -> bool:
        return _callers_nodes() is None

    @property
    def ignore_agent(self) -> bool:
        """LangChain also asks this before the callbacks of a tool."""
        return self.ignore_chain

    def _start(self, *_: Any, run_id: UUID, **details: Any) -> Work | None:
        if (nodes := _callers_nodes()) is None:
            return None
        return nodes.begin(run_id, details.get("name"), details.get("metadata") or {})

    def _start_tool(self, tool: Mapping[str, Any] | None, *_: Any, **details: Any) -> Work | None:
        if (nodes := _callers_nodes()) is not None:
            nodes.note_tool(str((tool or {}).get("name") or details.get("name")))
        return self._start(**details)

    def _end(self, output: object, *, run_id: UUID, **_: Any) -> Work | None:
        nodes = _callers_nodes()
        return None if nodes is None else nodes.end(run_id, output)

    def _error(self, error: BaseException, *, run_id: UUID, **_: Any) -> Work | None:
        nodes = _callers_nodes()
        return None if nodes is None else nodes.end(run_id, error)

    on_chain_start: Any = callback(_start)
    on_chain_end: Any = callback(_end)
    on_chain_error: Any = callback(_error)
    on_tool_start: Any = callback(_start_tool)
    on_tool_end: Any = callback(_end)
    on_tool_error: Any = callback(_error)


def _callers_account() -> Account | None:
    nodes = _callers_nodes()
    node = None if nodes is None else nodes.around_caller()
    return None if node is None else node.graph.account


_NodeListener().listen()
Meter(_callers_account).listen()
