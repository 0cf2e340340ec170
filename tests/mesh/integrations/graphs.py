"""Durable agents and graphs for tests. LangGraph is imported when it is first used."""

import operator
from typing import Annotated, TypedDict

from tests.mesh.api.sdk.provider import GPT


class Notes(TypedDict, total=False):
    notes: Annotated[list, operator.add]


def chat_model():
    from langchain.chat_models import init_chat_model

    return init_chat_model(GPT, use_responses_api=False)


def plain_agent(*tools, name="support", **options):
    from langchain.agents import create_agent

    return create_agent(chat_model(), tools, name=name, **options)


def durable(graph, **options):
    from mesh.integrations.langgraph import durable as made_durable

    return made_durable(graph, **options)


def agent(*tools, **options):
    return durable(plain_agent(*tools, **options))


def chain(*nodes, state=Notes, **options):
    """Return a compiled graph that runs *nodes* one after the other."""
    from langgraph.graph import START, StateGraph

    named = [(f"node {number}", node) for number, node in enumerate(nodes, start=1)]
    return StateGraph(state).add_sequence(named).add_edge(START, "node 1").compile(**options)


def fan(*nodes):
    """Return a compiled graph that runs *nodes* at once."""
    from langgraph.graph import START, StateGraph

    graph = StateGraph(Notes)
    for number, node in enumerate(nodes, start=1):
        graph.add_node(f"node {number}", node).add_edge(START, f"node {number}")
    return graph.compile()


def noting_thread(_, runtime):
    return {"notes": [runtime.execution_info.thread_id]}


def handler_of(graph, entry, given, read=lambda state: state["notes"], config=None):
    """Return a handler that calls `invoke` or `ainvoke`, and returns what *read* finds."""

    async def awaiting(task):
        return read(await graph.ainvoke(given, config))

    return awaiting if entry == "ainvoke" else lambda _: read(graph.invoke(given, config))


def asking(graph, entry, prompt, config=None):
    """Return a handler that gives an agent *prompt*, and returns its last reply."""
    return handler_of(graph, entry, {"messages": prompt}, last_text, config)


def last_text(state):
    return str(state["messages"][-1].text)
