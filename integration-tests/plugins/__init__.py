"""The pytest plug-ins that pytest.ini loads."""

import pytest

pytest.register_assert_rewrite("harness", "images", "pod_replay", "real_kubernetes")
