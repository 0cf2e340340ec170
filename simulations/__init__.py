"""
A deterministic simulator that runs the production engine in virtual time.

A `World` connects hosts through a simulated network and gives each a simulated disk. Scenarios
inject faults while checkers verify safety and, after healing, convergence. A seed reproduces a run.
"""
