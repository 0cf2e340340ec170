"""Local writes: validate, apply, batch and sign."""
