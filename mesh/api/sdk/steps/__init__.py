"""
The kinds of step: calls whose results a later run gets without making them again.

- `calls` numbers each call, and so gives it its key.
- `steps` returns a step's stored result, or else computes and stores it.
- `step_bodies` lets `task.step` recognize a function of `mesh.step`.
- `step_holds` asks a person about a refused task that was begun without strict replay.
- `step_questions` has `task.ask` and `task.confirm`, and `step_maps` has `task.map`.
- `step_waits` has `task.sleep` and `task.receive`, and `step_restarts` has `task.restart`.
- `step_patches` has `task.patched`.
- `step_once` wraps the function of a step that runs at most once, and `once_texts` words its
  questions.
- `step_points` is where a test may see or interrupt a run.
"""
