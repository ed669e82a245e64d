"""The node agent's process: `volstore node run` replaces itself by this one, to free the memory of the command line's
modules."""

from __future__ import annotations

import asyncio
import json
import os
import sys
from typing import Any

import structlog

from volstore.common.settings import ConfigError
from volstore.common.text import printable, with_commas
from volstore.node.daemon import CannotRun, run
from volstore.node.settings import load


def main() -> int:
    """`sys.argv[1]` holds the flags, the configuration's file and the log's format. The exit code."""
    flags, config_file, log_format = json.loads(sys.argv[1])
    try:
        settings = load(flags, os.environ, config_file)
    except ConfigError as error:
        return _refuse(str(error), 2)
    if os.geteuid() != 0:
        return _refuse("the node agent mounts file systems: run it as root", 1)
    _log_to_stderr(log_format)
    try:
        asyncio.run(run(settings))
    except CannotRun as error:
        return _refuse(str(error), 1)
    return 0


def _refuse(why: str, code: int) -> int:
    sys.stderr.write(f"Error: {printable(why)}\n")
    return code


def _log_to_stderr(log_format: str) -> None:
    rendering: list[Any] = (
        [structlog.processors.JSONRenderer()]
        if log_format == "json"
        else [with_commas, structlog.dev.ConsoleRenderer(colors=sys.stderr.isatty())]
    )
    structlog.configure(
        processors=[
            structlog.processors.add_log_level,
            structlog.processors.TimeStamper(fmt="iso"),
            *rendering,
        ],
        logger_factory=structlog.PrintLoggerFactory(sys.stderr),
        cache_logger_on_first_use=True,
    )


if __name__ == "__main__":
    sys.exit(main())
