"""A cluster's console, through a browser and through plain HTTP."""

import json
import os
import re
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPMessage, HTTPSConnection
from pathlib import Path
from typing import Any

from playwright.sync_api import Locator, Page, expect

from .clusters import Tidelog
from .secured import SecuredTidelog

VIEWPORTS = {"desktop": {"width": 1280, "height": 800}, "phone": {"width": 390, "height": 800}}


@dataclass(frozen=True)
class Response:
    status: int
    headers: HTTPMessage
    body: bytes

    def json(self) -> Any:
        return json.loads(self.body)


class Http:
    """Sends requests to one broker's console, by default as the administrator."""

    def __init__(self, cluster: Tidelog, broker: int = 1) -> None:
        self.address = cluster.listeners["console"][broker]
        self._tls, self._login = None, {}
        if isinstance(cluster, SecuredTidelog):
            self._tls = ssl.create_default_context(cafile=cluster.certificates.root.cert)
            self._login = {"authorization": f"Bearer {cluster.admin.secret}"}
        self.url = f"{'https' if self._tls else 'http'}://{self.address}"

    def connect(self) -> HTTPConnection:
        if self._tls:
            return HTTPSConnection(self.address, timeout=60, context=self._tls)
        return HTTPConnection(self.address, timeout=60)

    def request(
        self, path: str, body: bytes | None = None, headers: Mapping[str, str] | None = None
    ) -> Response:
        """Sends a POST if there is a body. `headers` replaces the administrator's credentials."""
        connection = self.connect()
        try:
            method = "GET" if body is None else "POST"
            connection.request(method, path, body, self._login if headers is None else headers)
            response = connection.getresponse()
            return Response(response.status, response.headers, response.read())
        finally:
            connection.close()

    def produce(self, topic: str, *records: Mapping[str, Any], **more: int) -> None:
        body = json.dumps({"records": records, **more}).encode()
        response = self.request(f"/api/v1/topics/{topic}/records", body)
        assert (response.status, response.json().get("failed")) == (200, 0), response.body


class Console:
    """A browser tab. `problems` collects script errors, dialogs and requests to other sites."""

    def __init__(self, page: Page, url: str, axe: Path) -> None:
        self.page, self.url, self.axe = page, url, axe
        self.problems: list[str] = []
        page.on("pageerror", lambda error: self.problems.append(str(error)))
        page.on("dialog", lambda it: (self.problems.append(it.message), it.dismiss()))
        page.on("console", lambda it: self._note(it.text, "Content Security Policy" in it.text))
        page.on("request", lambda it: self._note(it.url, not it.url.startswith(url)))

    def _note(self, text: str, is_problem: bool) -> None:
        if is_problem:
            self.problems.append(text)

    def open(self, path: str) -> None:
        self.page.goto(self.url + path)

    def log_in(self, user: str, secret: str) -> None:
        self.fill({"User": user, "Password or token": secret}, "Log in")

    def fill(self, fields: Mapping[str, str], button: str) -> None:
        for label, value in fields.items():
            field = self.page.get_by_role("main").get_by_label(re.compile(rf"^\s*{label}"))
            field = field.and_(self.page.locator("input, select, textarea"))
            is_select = field.evaluate("field => field.tagName") == "SELECT"
            (field.select_option if is_select else field.fill)(value)
        self.page.get_by_role("button", name=button, exact=True).click()

    def follow(self, name: str) -> None:
        self.page.get_by_role("link", name=name, exact=True).first.click()

    def rows(self, table: str) -> Locator:
        return self.page.get_by_role("region", name=table, exact=True).locator("tbody tr")

    def shows(self, text: str | re.Pattern[str]) -> None:
        """Waits for the text, also through the page's own updates."""
        expect(self.page.get_by_role("main")).to_contain_text(text, use_inner_text=True)

    def command(self) -> str:
        return self.page.locator(".shell code").first.inner_text()

    def inspect(self, name: str) -> None:
        """Checks accessibility and layout. With CONSOLE_SCREENSHOTS=DIR, it does so at both widths
        in both colour schemes, and saves the screenshots."""
        folder = os.environ.get("CONSOLE_SCREENSHOTS")
        looks = [(size, scheme) for size in VIEWPORTS for scheme in ("light", "dark")]
        self.page.evaluate(self.axe.read_text())
        for size, scheme in reversed(looks if folder else [looks[0], looks[3]]):
            self.page.set_viewport_size(VIEWPORTS[size])
            self.page.emulate_media(color_scheme=scheme)
            if folder:
                self.page.screenshot(path=f"{folder}/{name}-{size}-{scheme}.png", full_page=True)
            found = self.page.evaluate("axe.run({resultTypes: ['violations']})")["violations"]
            serious = [it for it in found if it["impact"] in ("serious", "critical")]
            assert [(it["id"], it["nodes"][0]["html"]) for it in serious] == [], (size, scheme)
            overflow = "document.documentElement.scrollWidth - innerWidth"
            assert self.page.evaluate(overflow) <= 0, f"{name} is wider than the {size}"
