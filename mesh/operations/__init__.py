"""Operation specs, argument validation and dispatch, shared by all interfaces."""
