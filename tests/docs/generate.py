"""Writes the manual's settings, metrics, kinds of problems and error codes from the code: `make docs`."""

import re
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from prometheus_client.core import Metric

from tests.problems import seen
from tests.registry.core.attachments.helpers import fleet
from tests.registry.core.replicas.troubles import catching_up
from tests.registry.ui import answer_types
from volstore.agent.settings import SETTINGS
from volstore.common.settings import Setting
from volstore.hosts.node.settings import SETTINGS as NODE_SETTINGS
from volstore.metrics import Figures, families
from volstore.protocol import refusals
from volstore.registry.api.attachments import storage, usage
from volstore.registry.api.health import metrics as health
from volstore.registry.health.problem import KINDS, NOTICE, PROBLEM
from volstore.registry.health.servers.status import PeerView, ServerStatus, ServerView
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import SPACE, Limit, Report, StorageBoard
from volstore.registry.http.limits.capacity import Admission, Outgoing
from volstore.registry.http.limits.scheduler import Scheduler
from volstore.registry.http.server.request_metrics import RequestFigures

DOCS = Path(__file__).parents[2] / "docs"
_MARK = "<!-- Written by `make docs` from the code. Change the code's texts, not this file. -->"
_MARK_OF_THE_REST = "<!-- `make docs` writes the rest of this file from the code. Change the code's texts instead. -->"

_SETTINGS = """\
# Settings

The server and the node agent each read a TOML file (`--config FILE`), variables and flags. Flags take precedence over
variables, and variables over the file. An unknown key in the file is an error. To give several values, write an
array in the file, repeat the flag, or separate the values by commas in the variable.
[Times and sizes](cli.md#times-and-sizes) are written like `90s` and `4MiB`.
"""

_SERVER = """\
## Server

These are the settings of `volstore agent`. The key `http_addr` is also the flag `--http-addr` and the variable
`VOLSTORE_HTTP_ADDR`; a flag with another name is given beside its key. Some settings can
[change without a restart](../setups/cluster.md#change-settings).
"""

_NODE_AGENT = """\
## Node agent

These are the settings of `volstore node run`. The key `state_dir` is also the flag `--state-dir` and the variable
`VOLSTORE_NODE_STATE_DIR`. In the file, `plugins` and `meta` may also be tables. A change needs a restart, during which
volumes stay mounted.
"""

_METRICS = """\
# Metrics

Counters and histograms begin at the server's start. Every server reports the metrics of nodes, mounts and plugins for
the whole cluster, so take their maximum and not their sum. Some metrics appear only once they apply: with TLS, after a
backup, or with the first node agent. The servers replicate each change as an *entry* in the Raft log, and an *index* is
the number of an entry.

The 1,000 fullest volumes each have their own series in the metrics, and the other volumes are added together. In a
cluster with access control, volumes have their own series only if `metrics_require_token` is set, because anybody could
read their names otherwise.
"""


def pages() -> dict[str, str]:
    """The text of each page, by its path from docs/."""
    settings = (f"{_MARK}\n", _SETTINGS, _SERVER, _settings(SETTINGS), _NODE_AGENT, _settings(NODE_SETTINGS))
    metrics = _table(("metric", "type", "labels", "meaning"), map(_metric_row, _metrics()))
    kinds = f"## Kinds of problems\n\n{_kinds(PROBLEM)}\nThese kinds are notices:\n\n{_kinds(NOTICE)}"
    return {
        "reference/settings.md": "\n".join(settings),
        "reference/problems.md": _by_hand("reference/problems.md") + kinds,
        "reference/errors.md": _by_hand("reference/errors.md") + _table(("status", "reason", "meaning"), _reasons()),
        "reference/metrics.md": f"{_MARK}\n\n{_METRICS}\n{metrics}",
    }


def _by_hand(page: str) -> str:
    """The beginning of a page whose rest is generated."""
    text, mark, _ = (DOCS / page).read_text(encoding="utf-8").partition(_MARK_OF_THE_REST)
    assert mark, f"{page} has lost the line after which its generated part begins"
    return f"{text}{mark}\n\n"


def _reasons() -> list[tuple[str, str, str]]:
    """Each code of a refusal, with the status and the meaning from the string below the code."""
    source = Path(refusals.__file__).read_text(encoding="utf-8")
    found = re.findall(r'^[A-Z_]+ = "([a-z-]+)"\n"""(\d{3}): (.*?)"""', source, re.MULTILINE | re.DOTALL)
    rows = [(status, f"`{code}`", " ".join(meaning.split())) for code, status, meaning in found]
    return sorted(rows)


def _kinds(weight: str) -> str:
    return "".join(f"- `{name}`: {kind.meaning}\n" for name, kind in sorted(KINDS.items()) if kind.weight == weight)


def _table(head: Sequence[str], rows: Iterable[Sequence[str]]) -> str:
    lines = ["| " + " | ".join(cell.replace("|", r"\|") for cell in row) + " |" for row in (head, *rows)]
    lines.insert(1, "|---" * len(head) + "|")
    return "\n".join(lines) + "\n"


def _key(name: str, flag: str) -> str:
    return f"`{name}`" if flag == "--" + name.replace("_", "-") else f"`{name}` (`{flag}`)"


def _settings(settings: Iterable[Setting]) -> str:
    rows = (
        (_key(row.name, row.option), row.default if row.default_is_prose else f"`{row.default}`", row.help)
        for row in settings
    )
    return _table(("key", "default", "meaning"), rows)


def _metrics() -> list[Metric]:
    """Those of a leader with TLS, a backup, a follower, node agents, copies and requests, so that each has a series."""
    follower = PeerView(
        ServerView("s2", "", "", "", "", False, True, "alive"), lag=0, last_contact=0.0, lag_seconds=0.0
    )
    leader = ServerStatus(
        "s1", "", "", "leader", 1, "s1", 1, 1, 1, 1, 0, 1, "", 0, 0, 0, "", (follower,), last_backup=0
    )
    requests, admission, state = RequestFigures(), Admission(1, None), fleet().state
    requests.answered(None, "GET", 404, 0.0)
    admission.refused[400] += 1
    figures = Figures(
        requests,
        events={"leadership": 1},
        certificate_expires=0.0,
        admission=admission,
        outgoing=Outgoing(Scheduler().send),
    )
    stored = StorageBoard(b"")
    stored.tell(("p", "n1"), Report("/srv", limits=(Limit(SPACE, 1, 1),)), time.monotonic())
    found = [
        *storage.families(stored, state, named=True),
        *usage.families(Board(b""), state, named=True),
        *families(leader, state, 0, figures),
        *health.families(seen(catching_up().state)),
    ]
    return sorted(found, key=lambda metric: metric.name)


def _metric_row(metric: Metric) -> tuple[str, ...]:
    name = f"{metric.name}_total" if metric.type == "counter" else metric.name
    labels = (f"`{label}`" for label in metric.samples[0].labels if label != "le")
    return f"`{name}`", metric.type, ", ".join(labels), metric.documentation


if __name__ == "__main__":
    for file, text in pages().items():
        (DOCS / file).write_text(text, encoding="utf-8")
    answer_types.FILE.write_text(answer_types.declarations(), encoding="utf-8")
