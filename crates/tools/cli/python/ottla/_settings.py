"""Checks the user's settings and converts them to text."""

import os
import re
from collections.abc import Mapping

from ._errors import StartError

# Type checkers infer `object` for the values of a dictionary that mixes strings and numbers.
Config = Mapping[str, object]
REGISTRY_LISTENER = "ottla.schema.registry.listener"
"""Broker settings by their names in server.properties. A value is a string, a number, a bool or a path."""

_SECRET_KEY = re.compile(r"(password|passphrase|secret|\.(jaas\.config|key|login|token|connection\.string|credentials\.json))$")
_PROVIDER = "ottlasecrets"


def as_text(config: Config | None, rejected: Mapping[str, str]) -> dict[str, str]:
    """Converts the values. `rejected` has the keys that the package sets itself, each with the advice to give."""
    settings = {}
    for key, value in (config or {}).items():
        if not isinstance(key, str) or "=" in key or key.split() != [key]:
            raise StartError(f"rejected the setting {key!r}: a key is a string without '=' or white space")
        if key in rejected:
            raise StartError(f"rejected the setting {key}: {rejected[key]}")
        if isinstance(value, os.PathLike):
            value = os.fsdecode(value)
        if not isinstance(value, str | int | float):
            raise StartError(f"rejected the setting {key}: its value is a {type(value).__name__}; pass a string, number, bool or path")
        settings[key] = str(value).lower() if isinstance(value, bool) else str(value)
        if "\0" in key + settings[key]:
            raise StartError(f"rejected the setting {key!r}: it contains a null character")
    return settings


def hide_secrets(settings: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
    """Moves secrets to environment variables, because `ps` shows a command line to all users. Returns the settings and the variables."""
    visible = dict(settings)
    variables: dict[str, str] = {}
    providers = [name for name in settings.get("config.providers", "").split(",") if name.strip()]
    for key, value in settings.items():
        # The broker does not replace a placeholder in a value that a provider returned.
        if _SECRET_KEY.search(key) and value.strip() and not (providers and "${" in value):
            name = f"OTTLA_SECRET_{len(variables)}"
            visible[key], variables[name] = f"${{{_PROVIDER}:{name}}}", value.strip()
    if variables:
        visible["config.providers"] = ",".join([*providers, _PROVIDER])
        visible[f"config.providers.{_PROVIDER}.class"] = "org.apache.kafka.common.config.provider.EnvVarConfigProvider"
    return visible, variables


def registry_settings(is_enabled: bool) -> dict[str, str]:
    """The default for the schema registry's listener."""
    return {REGISTRY_LISTENER: "127.0.0.1:0"} if is_enabled else {}
