"""Helpers that the tests of the servers' configuration share."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from volstore.agent.config import AgentConfig, load


def configured(
    *, file: str = "", environ: Mapping[str, str] | None = None, dev: bool = False, fresh: bool = False, **flags: Any
) -> AgentConfig:
    """A configuration with a data directory, unless one is given."""
    path = None
    if file:
        Path("volstore.toml").write_text(file, encoding="utf-8")
        path = "volstore.toml"
    surroundings = {"VOLSTORE_DATA_DIR": "data"} | dict(environ or {})
    config, _ = load(flags, surroundings, hostname="host1", config_file=path, dev=dev, fresh=fresh)
    return config
