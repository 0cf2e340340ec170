"""
`make demo`: three real nodes on this machine take a goal to landed code, and one is killed.

The demo shows a mesh at work to someone who has one computer and no coding agent. Every line
printed reports something that was just done or measured. The agents are scripts.

`__main__` chooses what to show, and `machines` starts the nodes. `landing` takes the goal to landed
code, with `scripted_agent` in every role. `backlog` needs no git: its workers share an imported
backlog. The demo begins with `examples/regions/tour.py`, a Python swarm with a restricted member.
"""
