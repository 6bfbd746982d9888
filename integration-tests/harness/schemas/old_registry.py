"""A read-only mock of Confluent's registry 7 or of Karapace, on loopback."""

import json
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

Entry = dict[str, Any]
# Confluent's registry stops at 1000, also silently.
PAGE_MAX = 3


class OldRegistry(ThreadingHTTPServer):
    def __init__(self, entries: list[Entry], karapace: bool = False, tls: ssl.SSLContext | None = None) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_port}"
        self.entries, self.karapace = entries, karapace
        self.settings: dict[str, dict[str, Entry]] = {"config": {"": {"compatibilityLevel": "BACKWARD"}},
                                                      "mode": {"": {"mode": "READWRITE"}}}
        # The statuses of the next responses.
        self.failures: list[int] = []
        self.origins: list[str] = []
        self.authorizations: set[str | None] = set()
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    def records(self) -> str:
        """The versions, for `ottla topic produce -i json`."""
        keys = [{"keytype": "SCHEMA", "subject": it["subject"], "version": it["version"], "magic": 1} for it in self.entries]
        return "".join(json.dumps({"key": json.dumps(key), "value": json.dumps(entry)}) + "\n"
                       for key, entry in zip(keys, self.entries, strict=True))

    def respond(self, path: list[str], query: dict[str, str], body: Entry) -> object:
        """Returns None for 404."""
        configs, prefix = self.settings["config"], query.get("subjectPrefix", query.get("subject", ""))
        with_deleted = path[1:2] == ["ids"] or (query.get("deleted") == "true" and not (self.karapace and path == ["schemas"]))
        entries = [{name: value for name, value in it.items() if name != "deleted"}
                   for it in self.entries if with_deleted or not it.get("deleted")]
        listed = [it for it in entries if it["subject"].startswith(prefix) and context(it["subject"]) == context(prefix)]
        own = [it for it in entries if path[1:] and it["subject"] == configs.get(path[1], {}).get("alias", path[1])]
        start = int(query.get("offset", 0))
        page = slice(None) if self.karapace else slice(start, start + PAGE_MAX)
        match path:
            case ["contexts"] if not self.karapace:
                return sorted({context(it["subject"]) for it in self.entries})[page]
            case ["subjects"]:
                return sorted({it["subject"] for it in listed})[page]
            case ["schemas"]:
                return [{**it, "aliases": [name for name in configs if configs[name].get("alias") == it["subject"]]} for it in listed][page]
            case ["schemas", "ids", number]:
                return next((it for it in listed if it["id"] == int(number)), None)
            case ["subjects", _]:
                return next((it for it in reversed(own) if it["schema"] == body["schema"]), None)
            case ["subjects", _, "versions"]:
                return [it["version"] for it in own] or None
            case ["subjects", _, "versions", number]:
                return next((it for it in own if it["version"] == int(number)), None)
            case ["compatibility", *_]:
                return {"is_compatible": True}
            case ["config" | "mode" as kind, *scope]:
                inherits = query.get("defaultToGlobal") == "true" or (self.karapace and kind == "mode")
                return self.settings[kind].get("".join(scope), self.settings[kind][""] if inherits else None)
        return None


class Handler(BaseHTTPRequestHandler):
    server: OldRegistry
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self) -> None:
        url, body = urlsplit(self.path), json.loads(self.rfile.read(int(self.headers.get("Content-Length", 0))) or "{}")
        self.server.authorizations.add(self.headers["Authorization"])
        found = self.server.respond([unquote(part) for part in url.path.split("/")[1:]], dict(parse_qsl(url.query)), body)
        status = self.server.failures.pop() if self.server.failures else 404 if found is None else 200
        data = json.dumps(found if status == 200 else {"error_code": status, "message": "failure of the mock"}).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(data)))
        if self.headers["Origin"] in self.server.origins:
            self.send_header("Access-Control-Allow-Origin", self.headers["Origin"])
        self.end_headers()
        self.wfile.write(data)

    do_POST = do_OPTIONS = do_GET

    def log_message(self, *_: object) -> None:
        pass


def context(subject: str) -> str:
    return subject.split(":")[1] if subject.startswith(":.") else "."
