"""The routes that every server has, apart by whether their answers end."""

from volstore.registry.api.routes import ROUTES
from volstore.registry.http.server.declaration import Streaming

ENDLESS = tuple(route for route in ROUTES if isinstance(route.endpoints.get("GET"), Streaming))
API = tuple(route for route in ROUTES if route not in ENDLESS)
