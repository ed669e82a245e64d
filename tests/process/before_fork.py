"""What every server does before it reads its arguments. The process that servers are forked from imports this."""

from importlib import import_module

from volstore.registry.core.state import State

for name in ("volstore.cli.agent", "volstore.registry.server.process", "volstore.tls.revocation"):
    import_module(name)

State()  # The first one has msgspec read the types of all rows.
