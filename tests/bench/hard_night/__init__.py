"""One hard night on a real repository; `__main__` has the method."""
