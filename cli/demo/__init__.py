"""
`make demo`: three real nodes on this machine take a goal to landed code, and one is killed.

Every line printed reports something that was just done or measured. The agents are scripts.
"""
