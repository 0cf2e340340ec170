"""Operation handlers and background services, one package per feature."""
