"""The master's check of the name under which a host joins."""

from unittest.mock import AsyncMock, Mock

import pytest

from master.api.http import certificates
from mesos_py.errors import Forbidden


class Signed(Exception):
    pass


@pytest.mark.parametrize(
    ("peer", "is_named", "outcome"),
    [("192.0.2.1", False, Signed), ("192.0.2.2", True, Signed), ("192.0.2.2", False, Forbidden)],
)
async def test_host_joins_only_under_its_own_name_or_one_in_its_token(
    monkeypatch, peer, is_named, outcome
):
    monkeypatch.setattr(certificates.requests, "verify", lambda _: Mock(host="192.0.2.1"))
    issuer = Mock(sign=Mock(side_effect=Signed))
    issuer.approve.return_value = Mock(is_renewal=False, may_replace=True, is_named=is_named)
    api = certificates.CertificatesApi(AsyncMock(), Mock(), lambda: issuer, Mock)

    with pytest.raises(outcome):
        await api._answer(Mock(method="POST", remote=peer))
