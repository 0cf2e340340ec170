"""
Durable, metered runs of agents that are written in other frameworks.

A handler starts again from its first line after a retry, an answer or the death of its machine. A
framework's loop would then repeat every model request, and the model would propose another action
than the one that a person has approved. So each integration hooks into the two places where its
framework pays: a model request and a tool call each become a `task.step`. In a later run the loop
gets the stored replies, and takes the same way.

| Module | Job |
| --- | --- |
| `pydantic_ai`, `langchain`, `openai_agents` | The hooks of one framework, which it imports |
| `langgraph` | Another way, for a framework with checkpoints: it stores those instead |
| `langchain_callbacks` | The meter of LangChain's models, for `langchain` and `langgraph` |
| `langchain_usage` | The usage that LangChain's clients drop from a stream |
| `pydantic_ai_emitting` | The option `emit` for PydanticAI |
| `pydantic_ai_clients` | The event loop of a shared model, and the cost that PydanticAI drops |
| `shared_loop` | The event loop in which synchronous handlers make their requests |
| `agent_run` | The names of a run's steps, and how they are called |
| `replies` | The items that the option `emit` makes of a model's reply |
| `kept_state` | The attributes of `deps` or a context that are stored with the tools' steps |
| `rejected_calls` | The refusal of a request after a stored tool call that the run has rejected |
| `objects` | The stored form of the objects that tools and structured outputs return |
| `attributes` | Which attributes of dataclasses are left out, so that a step keeps its limits |
| `versions` | The refusal of a framework that is too old |
"""
