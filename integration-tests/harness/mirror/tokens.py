"""OAUTHBEARER on a source's listener MIRROR, with a token from a file."""

import base64
import json
import time
from pathlib import Path

# With this class, a broker accepts unsigned tokens.
UNSECURED_VALIDATOR = "org.apache.kafka.common.security.oauthbearer.internals.unsecured.OAuthBearerUnsecuredValidatorCallbackHandler"
SETTINGS = {
    "listener.name.mirror.oauthbearer.sasl.server.callback.handler.class": UNSECURED_VALIDATOR,
    "listener.name.mirror.sasl.enabled.mechanisms": "OAUTHBEARER",
    "listener.name.mirror.oauthbearer.sasl.jaas.config":
        'org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="node";',
}


def unsigned(user: str) -> str:
    """A JWT that is valid for an hour."""
    now = int(time.time())
    parts = [{"alg": "none"}, {"sub": user, "iat": now, "exp": now + 3600}]
    return "".join(base64.urlsafe_b64encode(json.dumps(part).encode()).decode().rstrip("=") + "." for part in parts)


def client_properties(token_file: Path) -> str:
    return f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url=file://{token_file}\n"
