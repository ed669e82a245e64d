"""Long commands show on a terminal how far they are, and nothing elsewhere."""

import io

import pytest

from volstore.terminal.screen import progress


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


def test_a_terminal_sees_a_bar_that_goes_at_the_end(monkeypatch: pytest.MonkeyPatch) -> None:
    terminal = Terminal()
    monkeypatch.setattr("sys.stderr", terminal)
    monkeypatch.setenv("TERM", "xterm")
    with progress("Applying [volumes]", 4) as show:
        show(lambda: 1)
    shown = terminal.getvalue()
    assert "Applying [volumes]" in shown
    assert "25%" in shown
    assert shown.endswith("\x1b[2K")


def test_elsewhere_nothing_is_shown_or_asked(capsys: pytest.CaptureFixture[str]) -> None:
    with progress("Applying volumes", 4) as show:
        show(lambda: pytest.fail("asked"))
    assert capsys.readouterr() == ("", "")
