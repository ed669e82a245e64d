"""What every server does before it reads its arguments. The process that servers are forked from imports this."""

import volstore.cli.agent  # noqa: F401  # the import is the purpose
from volstore.core.state import State

State()  # The first one has msgspec read the types of all rows.
