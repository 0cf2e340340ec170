"""What comes in by TCP: programs with tokens, and the live page."""
