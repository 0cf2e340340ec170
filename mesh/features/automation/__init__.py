"""
Automation: triggers, escalations and questions.

A trigger is a stored rule that creates an item, sends a message or starts a program on a schedule
or an event. The rules are evaluated in `mesh.triggers`; `runner` executes them on each node, and
`ownership` decides who may change a trigger and when it is suspended.

An escalation notifies a list of recipients, one after another, until it is resolved. A question
blocks a task until a person answers. `expiry` releases the claims of agents that have lost their
permissions.
"""
