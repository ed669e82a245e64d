"""Runs a server that reports problems after seconds instead of minutes."""

import sys

from volstore.cli import main
from volstore.registry.server.leader import status_sharing
from volstore.registry.server.notify import deciding, delivery, notifier

if __name__ == "__main__":
    # WAIT must outlast a round and a delivery, or a second server sends the same message.
    deciding.LASTS, deciding.GONE, deciding.WAIT = 3.0, 1.0, 7.0
    notifier.ROUND, notifier.AGAIN, notifier.DEADLINE = 0.2, 1.0, 1.0
    delivery.PATIENCE = 6.0
    status_sharing.EVERY, status_sharing.KEPT_SECONDS = 0.3, 1.8
    sys.exit(main())
