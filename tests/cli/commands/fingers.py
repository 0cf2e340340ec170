"""A page that is pressed at coordinates, as by a finger, and whose network loses responses."""

from __future__ import annotations

import time
from contextlib import contextmanager
from typing import NamedTuple

from tests.browser import Page

SIZES = {"phone": (390, 844), "desktop": (1280, 800)}
_CENTRE = """
const [element] = arguments;
element.scrollIntoView({block: "nearest"});
const {x, y, width, height} = element.getBoundingClientRect();
return [x + width / 2, y + height / 2];
"""
#: Requests reach the node. While `isLossy` is set, the page gets no response to a write.
#: While `delay` is a promise, the response waits for it.
_NETWORK = """
const send = window.fetch;
window.fetch = async (path, options) => {
  const response = await send(path, options);
  if (!options?.headers?.["Mesh-Request"]) return response;
  if (window.isLossy) throw new TypeError("lost");
  await window.delay;
  return response;
};
"""
#: A press that the page has let through reaches the document. If a late response has moved the
#: target meanwhile, the press is dropped. A key ends any double tap.
_AIM = """
const [target] = arguments;
window.isPressed = false;
document.removeEventListener("click", window.checkAim, true);
window.checkAim = (event) => {
  window.isPressed = target.contains(event.target);
  if (window.isPressed) return;
  event.preventDefault();
  event.stopPropagation();
};
document.addEventListener("click", window.checkAim, {once: true, capture: true});
dispatchEvent(new KeyboardEvent("keydown", {key: "Shift"}));
"""


class SecondTap(NamedTuple):
    page: TouchedPage
    point: list[float]
    at_s: float

    def __call__(self):
        self.page.tap_at(self.point, self.at_s)


class TouchedPage(Page):
    def __init__(self, *arguments, **options):
        super().__init__(*arguments, **options)
        self.run(_NETWORK)

    def resize(self, size):
        width, height = SIZES[size]
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.driver.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def centre(self, selector, text=""):
        return self.until(lambda: self.run(_CENTRE, self.one(selector, text)), selector)

    def tap_at(self, point, at_s):
        """The page takes *at_s* for the time of the tap, however slowly the test runs."""
        event = {"x": point[0], "y": point[1], "button": "left", "clickCount": 1, "timestamp": at_s}
        for kind in ("mousePressed", "mouseReleased"):
            self.driver.execute_cdp_cmd("Input.dispatchMouseEvent", {**event, "type": kind})

    def tap(self, selector, text=""):
        """Tap a control, and return what taps the same place half a second later."""

        def tap():
            target = self.one(selector, text)
            point, at_s = self.run(_CENTRE, target), time.time()
            self.run(_AIM, target)
            self.tap_at(point, at_s)
            return self.run("return isPressed") and SecondTap(self, point, at_s + 0.5)

        return self.until(tap, f"a tap on {selector} {text!r}")

    def lose_responses(self, *, is_lossy):
        self.run("window.isLossy = arguments[0]", is_lossy)

    @contextmanager
    def slow_responses(self):
        self.run("window.delay = new Promise((resolve) => { window.endDelay = resolve; })")
        yield
        self.run("endDelay()")

    def reload(self):
        self.driver.refresh()
        self.one("main > div")
        self.run(_NETWORK)

    def fill(self, selector, text):
        self.one(selector).clear()
        self.type(selector, text)

    def value(self, selector):
        return self.one(selector).get_property("value")
