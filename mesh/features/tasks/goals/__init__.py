"""
Goals: tasks that an agent breaks down, and that a judge accepts.

An agent that plans its own work could give itself any task and any file. So an agent only
*proposes*, and the approval needs the permissions PLAN and WRITE. Finished subtasks also do not
prove that their goal is met, so a judge can check the combined result.
`mesh.worknode.lifecycle.goals` describes what is stored.

Planning:

- `proposal` parses and validates the JSON in which an agent proposes subtasks.
- `breakdown` writes the subtasks, approves or rejects them, and completes a goal that has no judge.
- `approvals` decides who may approve, and whether a subtree's proposals wait for a person.
- `rival_plans` chooses the breakdown that runs, if machines that were apart have each made one.

While the subtasks run:

- `file_requests` widens a task's plan on request, and decides which requests need no person.
- `follow_ups` starts or cancels follow-ups, and decides which of them need no person.
- `replanning` gives a judged goal one more breakdown after a subtask has used its last attempt.
- `deviation` measures how far its subtasks and files have moved from the approved plan.
- `executive` describes it to the agent that checks it each hour, and applies that agent's verdict.

At the end:

- `judgement` decides when a verdict is due, records it, and ties it to the work that was judged.
- `criteria` pairs each acceptance criterion with what the judge has found.
"""
