"""The report as a real browser shows it: on a desk, on a phone, in the dark, on paper. Kept in artifacts/drill."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, Page

from tests.chromium import launched
from tests.drill.recorded import recorded
from tests.drill.results import failed, hostile, long, nothing
from volstore.drill.record import Result
from volstore.drill.report import html

pytestmark = pytest.mark.xdist_group("drill report")

PICTURES = Path(__file__).parents[3] / "artifacts" / "drill"
DESK, PHONE, NARROWEST = 1280, 390, 320

_VISIBLE = """(() => {
  const shown = document.querySelector('.verdict'), box = shown.getBoundingClientRect();
  const under = document.elementFromPoint(box.x + box.width / 2, box.y + box.height / 2);
  return [shown.textContent, box.top >= 0 && box.bottom <= innerHeight && under === shown];
})()"""

_BEYOND = """[...document.body.querySelectorAll('*')].filter(one => {
  const box = one.getBoundingClientRect();
  return box.width > 0 && one.closest('svg') === null && (box.right > innerWidth + 0.5 || box.left < -0.5);
}).map(one => one.outerHTML.slice(0, 200)).concat(
  document.documentElement.scrollWidth > innerWidth ? ['the page is ' + document.documentElement.scrollWidth] : [])"""

_BEYOND_CHART = """[...document.querySelectorAll('.chart')].flatMap(chart => {
  const edge = chart.getBoundingClientRect();
  return [...chart.querySelectorAll('text')].filter(one => {
    const box = one.getBoundingClientRect();
    return box.width > 0 && (box.left < edge.left - 1 || box.right > edge.right + 1);
  }).map(one => one.textContent);
})"""

_SMALLEST = """Math.min(...[...document.querySelectorAll('.chart text')].map(one => {
  const chart = one.closest('svg'), box = chart.getBoundingClientRect();
  return box.width ? parseFloat(getComputedStyle(one).fontSize) * box.width / chart.viewBox.baseVal.width : 99;
}))"""

_PALE = """(() => {
  const numbers = text => (text.match(/[0-9.]+/g) || []).map(Number);
  const light = ([r, g, b]) => [r, g, b].map(c => c / 255).map(
    c => c <= 0.03928 ? c / 12.92 : ((c + 0.055) / 1.055) ** 2.4).reduce(
    (sum, c, n) => sum + c * [.2126, .7152, .0722][n], 0);
  const ground = one => {
    for (; one; one = one.parentElement) {
      const colour = numbers(getComputedStyle(one).backgroundColor);
      if (colour.length === 3) return colour;
    }
    return [255, 255, 255];
  };
  const written = [...document.body.querySelectorAll('*')].filter(one => one.getBoundingClientRect().width > 0
    && [...one.childNodes].some(node => node.nodeType === 3 && node.textContent.trim()));
  return written.map(one => {
    const style = getComputedStyle(one), colour = one.closest('svg') ? style.fill : style.color;
    const pair = [light(numbers(colour)), light(ground(one))].sort((a, b) => b - a);
    return [(pair[0] + .05) / (pair[1] + .05), one.outerHTML.slice(0, 160)];
  }).filter(([ratio]) => !(ratio >= 4.5));
})()"""
"""Text with less contrast than WCAG's 4.5 to 1."""


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    with launched("--host-resolver-rules=MAP * ~NOTFOUND") as started:
        yield started


class Viewer:
    """Shows files in the browser. It collects the console's messages in `complaints`, and all addresses in `asked`."""

    def __init__(self, browser: Browser) -> None:
        self._browser = browser
        self.complaints: list[str] = []
        self.asked: set[str] = set()

    def open(self, file: Path, *, width: int, dark: bool = False, printed: bool = False) -> Page:
        """A page that has loaded the file, in a window of this width in CSS pixels."""
        page = self._browser.new_page(viewport={"width": width, "height": 900}, is_mobile=width < 600)
        page.set_default_timeout(120_000)
        page.emulate_media(media="print" if printed else "screen", color_scheme="dark" if dark else "light")
        page.on("request", lambda request: self.asked.add(request.url))
        page.on("console", lambda message: self.complaints.append(f"{message.type}: {message.text}"))
        page.on("pageerror", lambda error: self.complaints.append(str(error)))
        page.goto(file.as_uri())
        return page


@pytest.fixture
def viewer(browser: Browser) -> Iterator[Viewer]:
    yield Viewer(browser)
    for context in browser.contexts:
        context.close()


def kept(folder: Path, result: Result) -> Path:
    file = folder / "report.html"
    file.write_text(html(result), encoding="utf-8")
    return file


def test_the_report_of_a_real_drill_loads_nothing_complains_of_nothing_and_shows_its_verdict(
    viewer: Viewer, tmp_path: Path
) -> None:
    file = kept(tmp_path, recorded())
    for name, width, dark in (("desk", DESK, False), ("dark", DESK, True), ("phone", PHONE, False)):
        page = viewer.open(file, width=width, dark=dark)
        assert page.evaluate(_VISIBLE) == ["✓ passed", True]
        assert page.evaluate(_PALE) == []
        assert page.evaluate(_BEYOND) == []
        assert page.evaluate(_BEYOND_CHART) == []
        assert page.evaluate(_SMALLEST) >= 11
        page.screenshot(path=PICTURES / f"report-{name}.png", full_page=True)
    assert viewer.complaints == []
    assert viewer.asked == {file.as_uri()}


def test_a_report_that_tries_to_load_or_run_something_is_caught_by_this_test(viewer: Viewer, tmp_path: Path) -> None:
    file = tmp_path / "bad.html"
    bad = '<img src="http://127.0.0.1:9/x.png"><script>console.log("ran")</script><p style="width:3000px">wide</p>'
    file.write_text(f'<!doctype html><html><body><span class="verdict">x</span>{bad}</body></html>')
    page = viewer.open(file, width=PHONE)
    assert page.evaluate(_BEYOND) != []
    assert "http://127.0.0.1:9/x.png" in viewer.asked
    assert any("ran" in complaint for complaint in viewer.complaints)


@pytest.mark.parametrize("make", [hostile, nothing, lambda: failed(long()), lambda: failed(recorded())])
def test_no_report_is_wider_than_the_narrowest_phone_whatever_it_holds(
    make: Callable[[], Result], viewer: Viewer, tmp_path: Path
) -> None:
    file = kept(tmp_path, make())
    for width in (NARROWEST, PHONE, 700, DESK):
        assert viewer.open(file, width=width).evaluate(_BEYOND) == [], width
    assert viewer.complaints == []
    assert viewer.asked == {file.as_uri()}


def test_on_paper_it_is_dark_on_white_with_the_wide_charts(viewer: Viewer, tmp_path: Path) -> None:
    page = viewer.open(kept(tmp_path, failed(recorded())), width=700, dark=True, printed=True)
    assert page.evaluate("getComputedStyle(document.body).backgroundColor") == "rgb(255, 255, 255)"
    assert page.evaluate("getComputedStyle(document.querySelector('.wide')).display") == "block"
    assert page.evaluate("getComputedStyle(document.querySelector('.phone')).display") == "none"
    assert page.evaluate(_PALE) == []
    assert page.pdf(path=PICTURES / "report.pdf", format="A4", prefer_css_page_size=True).startswith(b"%PDF-")
