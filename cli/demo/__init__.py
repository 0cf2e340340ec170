"""
`make demo`: three real nodes on this machine work through a backlog, and one of them is killed.

Every line printed reports something that was just done or measured. The agents are scripts.
"""
