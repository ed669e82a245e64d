"""An import path that releases offered. The code is in `volstore.server.config.config`."""

from volstore.server.config.config import AgentConfig, ConfigError, Server, load

__all__ = ["AgentConfig", "ConfigError", "Server", "load"]
