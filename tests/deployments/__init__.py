"""Deployments and repairs, on virtual clusters. The handlers' own counts judge them."""
