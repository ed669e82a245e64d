"""Where notifications go, and what they have said so far. `volstore/registry/server/notify/` decides on them and sends
them."""
