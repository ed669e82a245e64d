"""`volstore mount`, `volstore node run`, and the commands about volumes on nodes."""
