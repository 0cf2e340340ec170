"""Headless Chromium for tests of the web UI. They are skipped where it is missing."""

from __future__ import annotations

import os
import shutil
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import pytest

#: Selenium's driver and element; the package is imported only when a test needs it.
Browser = Any
Element = Any
#: Long enough for an overloaded machine.
WAIT_S_MAX = 90.0
#: Key presses within which a control must be reachable.
KEYS_MAX = 60
_BY_CSS = "css selector"
_CLICK = "const [element] = arguments; return element.isConnected && !element.click()"
#: Keeps notices, which last ten seconds, on the screen however slowly a test runs.
_KEEP_NOTICES = """
const later = setTimeout;
window.setTimeout = (action, ms) => (ms === 10000 ? 0 : later(action, ms));
"""
_COLUMN = """
for (const card of document.querySelectorAll(".card")) {
  if (card.querySelector(".title").textContent === arguments[0]) return card.dataset.in;
}
"""
#: Texts on the page, or in its open dialog, whose contrast is below that of WCAG 2.2 AA.
_LOW_CONTRAST = """
const canvas = Object.assign(document.createElement("canvas"), {width: 1, height: 1});
const brush = canvas.getContext("2d", {willReadFrequently: true});
const over = (colours) => {
  brush.fillStyle = "#fff";
  for (const colour of ["#fff", ...colours]) {
    brush.fillStyle = colour;
    brush.fillRect(0, 0, 1, 1);
  }
  return [...brush.getImageData(0, 0, 1, 1).data].slice(0, 3);
};
const light = (rgb) => rgb.map((one) => one / 255)
  .map((one) => (one <= 0.04045 ? one / 12.92 : ((one + 0.055) / 1.055) ** 2.4))
  .reduce((sum, one, n) => sum + one * [0.2126, 0.7152, 0.0722][n], 0);
const place = document.querySelector("dialog[open]") ?? document.body;
const texts = document.createTreeWalker(place, NodeFilter.SHOW_TEXT);
const lowContrast = [];
while (texts.nextNode()) {
  const text = texts.currentNode.data.trim(), parent = texts.currentNode.parentElement;
  if (!text || !parent.checkVisibility() || parent.closest(":disabled, script")) continue;
  const grounds = [];
  for (let one = parent; one; one = one.parentElement) {
    grounds.unshift(getComputedStyle(one).backgroundColor);
  }
  const ground = light(over(grounds));
  const ink = light(over([...grounds, getComputedStyle(parent).color]));
  const ratio = (Math.max(ground, ink) + 0.05) / (Math.min(ground, ink) + 0.05);
  if (ratio < 4.5) lowContrast.push(`${text}: ${ratio.toFixed(2)}`);
}
return lowContrast;
"""
_QUIET = (
    "--headless=new",
    "--disable-gpu",
    "--disable-quic",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--no-first-run",
    "--window-size=1400,900",
)


@contextmanager
def chromium() -> Iterator[Browser]:
    """Start a browser with an empty profile, or skip the test."""
    browser, driver = shutil.which("chromium"), shutil.which("chromedriver")
    if browser is None or driver is None:
        pytest.skip("no Chromium here: apt-get install chromium chromium-driver")
    webdriver = pytest.importorskip("selenium.webdriver")
    options = webdriver.ChromeOptions()
    options.binary_location = browser
    # Chromium's sandbox does not work for root.
    for flag in (*_QUIET, *(["--no-sandbox"] if os.geteuid() == 0 else [])):
        options.add_argument(flag)
    options.set_capability("goog:loggingPrefs", {"browser": "ALL"})
    found = webdriver.Chrome(options=options, service=webdriver.ChromeService(driver))
    try:
        yield found
    finally:
        found.quit()


class Page:
    """
    One browser window. Its methods wait until the page is ready for them.

    Without a clock the page does not poll, so it changes only through actions and events.
    """

    def __init__(
        self, driver: Browser, url: str, view: str = "", *, has_clock: bool = True
    ) -> None:
        self.driver = driver
        driver.switch_to.new_window("window")
        self.window = driver.current_window_handle
        if not has_clock:
            script = {"source": "window.setInterval = () => 0"}
            driver.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", script)
        driver.get(url)
        self.until(lambda: self.all("main > div"), "the first view")
        self.run(_KEEP_NOTICES)
        if view:
            self.go(view)

    def go(self, view: str) -> None:
        """Change the address, such as to `board?label=web`."""
        self.run("location.hash = arguments[0]", f"#/{view}")

    def run(self, script: str, *arguments: Any) -> Any:
        self.driver.switch_to.window(self.window)
        return self.driver.execute_script(script, *arguments)

    def texts(self, selector: str) -> list[str]:
        script = "return [...document.querySelectorAll(arguments[0])].map((one) => one.textContent)"
        return list(self.run(script, selector))

    def click(self, selector: str, text: str = "") -> None:
        """Click the element itself, not its coordinates, which a redraw may give to another."""

        def click() -> bool:
            element = self.one(selector, text)
            if element.tag_name == "option":
                element.click()
                return True
            return bool(self.run(_CLICK, element))

        self.until(click, f"a click on {selector} {text!r}")

    def type(self, selector: str, keys: str) -> None:
        self.until(lambda: [self.one(selector).send_keys(keys)], f"typing into {selector}")

    def all(self, selector: str) -> list[Element]:
        """Return the elements that match now."""
        self.driver.switch_to.window(self.window)
        return self.driver.find_elements(_BY_CSS, selector)

    def one(self, selector: str, text: str = "") -> Element:
        """Wait for a visible element that contains *text*."""
        return self.until(
            lambda: next(
                (one for one in self.all(selector) if one.is_displayed() and text in one.text),
                None,
            ),
            f"{selector} {text!r}",
        )

    def column(self, title: str) -> str:
        """Return the column of the card with this title; empty if there is none."""
        self.driver.switch_to.window(self.window)
        found = self.driver.execute_script(_COLUMN, title)
        return str(found or "")

    def wait_for(self, title: str, column: str) -> None:
        self.until(lambda: self.column(title) == column, f"{title!r} in {column}")

    def until[T](self, found: Callable[[], T], what: str) -> T:
        """Wait until *found* returns a true value, and return it."""
        errors = pytest.importorskip("selenium.common.exceptions")
        end = time.monotonic() + WAIT_S_MAX
        while time.monotonic() < end:
            try:
                if value := found():
                    return value
            except (
                errors.StaleElementReferenceException,
                errors.ElementClickInterceptedException,
                errors.ElementNotInteractableException,
            ):
                pass  # The page was redrawn between two commands.
            time.sleep(0.05)
        page = self.run("return document.body.innerText")[-2_000:]
        raise AssertionError(f"not seen within {WAIT_S_MAX} s: {what}\n{page}")

    def low_contrast(self, scheme: str) -> list[str]:
        """Return the texts with too little contrast in the scheme `light` or `dark`."""
        self.driver.switch_to.window(self.window)
        features = [{"name": "prefers-color-scheme", "value": scheme}]
        self.driver.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": features})
        found: list[str] = self.driver.execute_script(_LOW_CONTRAST)
        return found

    def press(self, key: str) -> str:
        """Press a key, and return the name of the element that then has the focus."""
        self.driver.switch_to.window(self.window)
        focus = self.driver.switch_to
        self.until(lambda: [focus.active_element.send_keys(key)], "a place for the focus")
        return self.focus()

    def focus(self) -> str:
        """Return the accessible name of the focused element."""
        self.driver.switch_to.window(self.window)
        focus = self.driver.switch_to
        return str(self.until(lambda: [focus.active_element.accessible_name], "the focus")[0])

    def press_until(self, key: str, name: str) -> None:
        """Press a key until the element with this accessible name has the focus."""
        found = []
        while not found or found[-1] != name:
            found.append(self.press(key))
            assert len(found) < KEYS_MAX, f"{name!r} is not reached: {found}"

    def move(self, title: str, to: str) -> None:
        """Move a card with its menu."""
        self.click(f'.card [aria-label="Move: {title}"]')
        self.click("#menu button", to)

    def drag(self, title: str, column: str) -> None:
        """Move a card with the mouse, again if the layout has shifted under it."""

        def has_arrived() -> bool:
            self.drag_once(title, column)
            time.sleep(0.3)
            return self.column(title) == column

        self.until(has_arrived, f"{title!r} dragged to {column}")

    def drag_once(self, title: str, column: str) -> None:
        card = self.one(f'.card:has([aria-label="Move: {title}"])')
        over = self.one(f'.column[data-column="{column}"] ul')
        begin, end = card.rect, over.rect
        if card.get_attribute("data-in") == column:
            return
        x, y = begin["x"] + 30, begin["y"] + begin["height"] - 8
        way_x, way_y = end["x"] + 40 - x, end["y"] + 20 - y
        for kind, part in (
            ("mousePressed", 0),
            *(("mouseMoved", n / 8) for n in range(1, 9)),
            ("mouseReleased", 1),
        ):
            event = {"type": kind, "x": x + way_x * part, "y": y + way_y * part}
            held = {"button": "left", "buttons": int(kind != "mouseReleased"), "clickCount": 1}
            self.driver.execute_cdp_cmd("Input.dispatchMouseEvent", {**event, **held})
