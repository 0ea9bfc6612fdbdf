"""The actions that ACLs control, and the kind of object that each applies to."""

from __future__ import annotations

from enum import StrEnum, auto
from typing import Final


class Action(StrEnum):
    """A key of the ACL file."""

    REGISTER_FRAMEWORKS = auto()
    RUN_TASKS = auto()
    TEARDOWN_FRAMEWORKS = auto()
    RESERVE_RESOURCES = auto()
    UNRESERVE_RESOURCES = auto()
    CREATE_VOLUMES = auto()
    DESTROY_VOLUMES = auto()
    RESIZE_VOLUMES = auto()
    VIEW_ROLES = auto()
    UPDATE_WEIGHTS = auto()
    GET_QUOTAS = auto()
    UPDATE_QUOTAS = auto()
    VIEW_FRAMEWORKS = auto()
    VIEW_TASKS = auto()
    VIEW_EXECUTORS = auto()
    VIEW_CONTAINERS = auto()
    ACCESS_SANDBOXES = auto()
    LAUNCH_NESTED_CONTAINERS_AS_USER = auto()
    LAUNCH_NESTED_CONTAINERS_UNDER_PARENT_WITH_USER = auto()
    LAUNCH_NESTED_CONTAINER_SESSIONS_AS_USER = auto()
    LAUNCH_NESTED_CONTAINER_SESSIONS_UNDER_PARENT_WITH_USER = auto()
    KILL_NESTED_CONTAINERS = auto()
    WAIT_NESTED_CONTAINERS = auto()
    REMOVE_NESTED_CONTAINERS = auto()
    ATTACH_CONTAINERS_INPUT = auto()
    ATTACH_CONTAINERS_OUTPUT = auto()
    GET_ENDPOINTS = auto()
    VIEW_FLAGS = auto()
    ACCESS_MESOS_LOGS = auto()
    SET_LOG_LEVEL = auto()
    REGISTER_AGENTS = auto()
    DRAIN_AGENTS = auto()
    DEACTIVATE_AGENTS = auto()
    REACTIVATE_AGENTS = auto()
    MARK_AGENTS_GONE = auto()
    GET_MAINTENANCE_SCHEDULES = auto()
    UPDATE_MAINTENANCE_SCHEDULES = auto()
    GET_MAINTENANCE_STATUSES = auto()
    START_MAINTENANCES = auto()
    STOP_MAINTENANCES = auto()
    PRUNE_IMAGES = auto()
    # mesos-py extensions.
    USE_PRECEDENCE = auto()
    WATCH_CELL_STATE = auto()
    RUN_PRIVILEGED_CONTAINERS = auto()
    MOUNT_HOST_PATHS = auto()


_KEYS: Final = {
    "roles": "register_frameworks reserve_resources create_volumes resize_volumes view_roles"
    " update_weights get_quotas update_quotas use_precedence watch_cell_state",
    "users": "run_tasks view_frameworks view_tasks view_executors view_containers access_sandboxes"
    " launch_nested_containers_as_user launch_nested_containers_under_parent_with_user"
    " launch_nested_container_sessions_as_user"
    " launch_nested_container_sessions_under_parent_with_user kill_nested_containers"
    " wait_nested_containers remove_nested_containers attach_containers_input"
    " attach_containers_output run_privileged_containers",
    "framework_principals": "teardown_frameworks",
    "reserver_principals": "unreserve_resources",
    "creator_principals": "destroy_volumes",
    "paths": "get_endpoints mount_host_paths",
    "flags": "view_flags",
    "logs": "access_mesos_logs",
    "level": "set_log_level",
    "images": "prune_images",
    "agents": "register_agents drain_agents deactivate_agents reactivate_agents mark_agents_gone",
    "machines": "get_maintenance_schedules update_maintenance_schedules get_maintenance_statuses"
    " start_maintenances stop_maintenances",
}
# The key that names the objects in each action's rules.
OBJECT_KEY: Final = {Action(name): key for key, names in _KEYS.items() for name in names.split()}

# The actions that a principal needs to count as an administrator. prune_images is excluded, because
# not every stored policy grants it to its administrator.
ADMINISTRATIVE: Final = tuple(action for action in Action if action is not Action.PRUNE_IMAGES)

# The actions that a rule can grant to a Unix account, beyond its rights as a tenant.
OPEN_TO_ACCOUNTS: Final = frozenset(
    {
        *(Action.REGISTER_FRAMEWORKS, Action.WATCH_CELL_STATE, Action.USE_PRECEDENCE),
        *(Action.RESERVE_RESOURCES, Action.CREATE_VOLUMES, Action.RESIZE_VOLUMES),
        *(Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS, Action.VIEW_EXECUTORS, Action.VIEW_CONTAINERS),
        *(Action.VIEW_ROLES, Action.GET_QUOTAS, Action.MOUNT_HOST_PATHS),
        *(Action.GET_MAINTENANCE_SCHEDULES, Action.GET_MAINTENANCE_STATUSES),
    }
)

# Actions without individual objects. Their rules take only ANY or NONE.
IMPLICIT: Final = frozenset(
    action
    for action, key in OBJECT_KEY.items()
    if key in ("flags", "logs", "level", "images", "agents", "machines")
)
# Actions whose values may end in /% to cover everything below a role or directory.
HIERARCHICAL: Final = frozenset(
    {Action.MOUNT_HOST_PATHS, *(action for action, key in OBJECT_KEY.items() if key == "roles")}
)

# The objects of get_endpoints. METRICS stands for every way of reading metrics.
METRICS: Final = "/metrics/snapshot"
ENDPOINTS: Final = frozenset(
    {
        METRICS,
        "/containerizer/debug",
        "/containers",
        "/files/debug",
        "/logging/toggle",
        "/monitor/statistics",
    }
)

# Mesos actions for features that mesos-py lacks, with their object keys. They are accepted so that
# existing files load.
UNUSED: Final = {
    **dict.fromkeys(
        (f"{verb}_standalone_containers" for verb in ("launch", "kill", "wait", "remove", "view")),
        "users",
    ),
    **dict.fromkeys(
        (
            "create_block_disks",
            "destroy_block_disks",
            "create_mount_disks",
            "destroy_mount_disks",
            "destroy_raw_disks",
        ),
        "roles",
    ),
    "modify_resource_provider_configs": "resource_providers",
    "mark_resource_providers_gone": "resource_providers",
    "view_resource_providers": "resource_providers",
}
