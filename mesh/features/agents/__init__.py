"""Who is calling, and which tasks they have claimed."""
