"""
Automation: triggers, escalations and questions.

A trigger is a Worknode that creates an item, sends a message or starts a program on a schedule or
an event. The rules are in `mesh.triggers`; `runner` executes them on each node, and `ownership`
decides who may change a trigger and when it is suspended.

An escalation notifies a list of recipients, one after another, until somebody resolves it. A
question parks a task until a person answers. `expiry` releases the claims of agents that have lost
their permissions.
"""
