"""
Programs that keep a ledger of their own effects, for `../test_ledgers.py` to run on two versions.

Each prints, as JSON, the faults that its ledger shows for each case.
"""
