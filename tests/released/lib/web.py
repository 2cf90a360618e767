"""A client of HTTP. Command lines run it as `call-http`:

    call-http METHOD URL [HEADER:VALUE...] [JSON]

    call-http POST http://127.0.0.1:2379/v3/kv/range Authorization:TOKEN '{"key": "YQ=="}'

It prints the status, the content type and the body of the answer in JSON. It exits with 1 only if there is no answer.
"""

from __future__ import annotations

import json
import sys
import urllib.error
import urllib.request

# Seconds for which a call waits for the next part of its answer.
CALL_PATIENCE = 120
# Building an opener costs more than a request.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def http(url: str, body: bytes | None = None, headers: dict[str, str] | None = None, patience: float = 20,
         method: str | None = None) -> tuple[int, str, bytes]:
    """The status, the content type and the body of an answer."""
    request = urllib.request.Request(url, body, headers or {}, method=method)
    try:
        with OPENER.open(request, timeout=patience) as answer:
            return answer.status, answer.headers.get("Content-Type", ""), answer.read()
    except urllib.error.HTTPError as answer:
        with answer:
            return answer.code, answer.headers.get("Content-Type", ""), answer.read()


def documents(output: bytes) -> list | str:
    """JSON as a list of documents, one a line or one in all; other output as a text."""
    text = output.decode(errors="backslashreplace")
    for parts in ([text], text.splitlines()):
        try:
            return [json.loads(part) for part in parts]
        except ValueError:
            pass
    return text


def call(method: str, url: str, *words: str) -> dict:
    """The answer to the arguments of `call-http`."""
    body = next((word.encode() for word in words if word.startswith("{")), None)
    headers = {"Content-Type": "application/json"} if body else {}
    headers |= dict(word.split(":", 1) for word in words if not word.startswith("{"))
    status, content, answer = http(url, body, headers, CALL_PATIENCE, method)
    return {"status": status, "content": content.partition(";")[0], "body": documents(answer)}


if __name__ == "__main__":
    try:
        print(json.dumps(call(*sys.argv[1:])))
    except OSError as error:
        sys.exit(f"{sys.argv[2]}: {error}")
