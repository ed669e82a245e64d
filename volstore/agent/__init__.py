"""An import path that releases offered. The server is in `volstore.server`."""
