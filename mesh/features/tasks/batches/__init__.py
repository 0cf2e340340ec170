"""Tasks that a program creates from values, and waits for."""
