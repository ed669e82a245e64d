"""A receiver that only counts signs of life is unfit for alarms."""

import pytest

from volstore.cli.notify import warn_of_ping_url


@pytest.mark.parametrize(
    ("url", "warns"), [("https://HC-ping.com/secret", True), ("https://ntfy.sh/hc-ping.com", False), ("", False)]
)
def test_only_a_ping_url_gets_the_warning_which_does_not_repeat_its_secret(capsys, url, warns):
    warn_of_ping_url(url)
    said = capsys.readouterr().err
    assert ("--alive-url" in said, "secret" in said) == (warns, False)
