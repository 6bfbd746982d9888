"""Shortens a program's output for an error message."""


def shorten(text: str, limit: int = 600) -> str:
    return text if len(text) <= limit else f"{text[:limit // 2]} ... {text[-limit // 2:]}"
