"""Checks the user's settings and converts them to text."""

from collections.abc import Mapping

from ._errors import StartError

Config = Mapping[str, str | int | float | bool]
"""Broker settings by their names in server.properties."""


def as_text(config: Config | None, rejected: Mapping[str, str]) -> dict[str, str]:
    """Converts the values. `rejected` has the keys that the package sets itself, each with the advice to give."""
    settings = {}
    for key, value in (config or {}).items():
        if not isinstance(key, str) or "=" in key or key.split() != [key]:
            raise StartError(f"rejected the setting {key!r}: a key is a string without '=' or white space")
        if key in rejected:
            raise StartError(f"rejected the setting {key}: {rejected[key]}")
        if not isinstance(value, str | int | float):
            raise StartError(f"rejected the setting {key}: its value is a {type(value).__name__}; pass a string, a number or a bool")
        settings[key] = str(value).lower() if isinstance(value, bool) else str(value)
        if "\0" in key + settings[key]:
            raise StartError(f"rejected the setting {key!r}: it contains a null character")
    return settings
