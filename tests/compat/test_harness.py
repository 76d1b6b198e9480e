"""The checks that the harness applies to every test."""

import pytest
from harness.clusters import Tidelog


@pytest.mark.tidelog_only
def test_a_panic_before_a_restart_fails_the_test(pytestconfig, tmp_path):
    (tmp_path / "broker1.err").write_text("thread 'worker' panicked at lib.rs:1:1\n")
    cluster = Tidelog(tmp_path, pytestconfig.getoption("binary"), size=1)
    with pytest.raises(AssertionError, match=r"broker1\.err: panicked at lib"), cluster:
        pass
