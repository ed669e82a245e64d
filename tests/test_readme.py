"""The README works from top to bottom on one data directory, the commands that need root included."""

from __future__ import annotations

from pathlib import Path

from tests.csi.world import needs_root
from tests.pasted import PORT, Step, outputs, steps

README = Path(__file__).parents[1] / "README.md"

_APART = ("unshare", "--net", "--mount", "--propagation", "private", "--pid", "--fork", "--kill-child", "--mount-proc")
"""Ports, mounts and processes of the test's own: they end with its shell."""

_PREPARE = r"""
umount /var/lib/volstore/csi 2> /dev/null  # of this machine's own agent: hidden, it would still be listed
ip link set lo up || exit
for folder in /var/lib /run /srv; do mount -t tmpfs none $folder || exit; done
make() {  # `make run ARGS=FLAGS` in the first terminal, after Ctrl-C there
    if [ -n "$server" ]; then kill -INT $server; wait $server || echo "the server ended with exit code $?"; fi
    : > server.log
    volstore agent --dev ${2#ARGS=} > server.log 2>&1 &
    server=$!
    until grep -q /ui/ server.log || ! kill -0 $server; do sleep 0.05; done
    cat server.log
}
"""


def is_run(step: Step) -> bool:
    return not step.not_run or "root" in step.not_run or step.command.startswith("make run")


@needs_root
def test_the_readme_works_from_top_to_bottom(tmp_path: Path) -> None:
    session = [step for step in steps(README.read_text(encoding="utf-8")) if is_run(step)]
    assert any(step.command.startswith("volstore mount ") for step in session)
    session = [Step(0, _PREPARE, ""), *session]
    answers = outputs(session, f"127.0.0.1:{PORT}", tmp_path, _APART)
    for step, answer in zip(session, answers, strict=False):
        assert step.agrees(answer), f"line {step.line}: {step.command}\n{answer}"
    assert len(answers) == len(session)
