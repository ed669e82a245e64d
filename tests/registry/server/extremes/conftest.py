from tests.registry.http.conftest import api, quiet_log  # noqa: F401
