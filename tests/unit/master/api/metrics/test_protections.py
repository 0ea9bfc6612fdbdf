"""The metrics of the settings that protect tenants."""

import pytest

from master.api.metrics.protections import count_default_role_tenants, protection_families
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer, Entity, Rule
from mesos_py.security.guard import Guard


def test_master_without_security_settings_reports_no_protection():
    assert [each.samples[0].value for each in protection_families(Guard())] == [0, 0, 0]


@pytest.mark.parametrize(
    ("roles", "count"), [(frozenset({"*"}), 2), (frozenset({"eng"}), 0), (None, 2)]
)
def test_count_of_default_role_tenants_excludes_administrators(roles, count):
    rules = {action: [Rule(Entity(frozenset({"admin"})), Entity())] for action in Action}
    rules[Action.REGISTER_FRAMEWORKS].append(Rule(Entity(frozenset({"a", "b"})), Entity(roles)))
    assert count_default_role_tenants(Authorizer(rules, permissive=False)) == count
