"""A hard budget buys finished work. The tests read a mock provider's bill, in virtual time."""
