"""`volstore node` and `volstore plugin`."""
