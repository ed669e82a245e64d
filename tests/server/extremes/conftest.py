from tests.http.conftest import api, quiet_log  # noqa: F401
