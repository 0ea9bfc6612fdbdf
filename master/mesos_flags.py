"""How `mesos-py master` maps, ignores or rejects the flags of mesos-master 1.11."""

from __future__ import annotations

from typing import Final

from master.flags import ENV_PREFIX, MasterFlags
from mesos_py.config.mesos_common_flags import COMMON, NO_MODULES
from mesos_py.config.mesos_compat import NOT_ENFORCED, MesosFlag, Table, ignored, path_of, refused


def _allocator(name: str) -> str:
    return "drf" if name in {"hierarchical", "HierarchicalDRF"} else name


TABLE: Final = Table(
    MasterFlags,
    ENV_PREFIX,
    (
        MesosFlag("zk", "zk"),
        *COMMON,
        MesosFlag("offer_timeout", "offer-timeout"),
        MesosFlag("cluster", "cluster", "shown only in the web console"),
        MesosFlag("weights", "weights"),
        MesosFlag("allocator", "allocator", "hierarchical is drf", convert=_allocator),
        MesosFlag("agent_ping_timeout", "agent-ping-interval"),
        MesosFlag("slave_ping_timeout", "agent-ping-interval"),
        MesosFlag("max_agent_ping_timeouts", "max-agent-ping-timeouts"),
        MesosFlag("max_slave_ping_timeouts", "max-agent-ping-timeouts"),
        MesosFlag("agent_reregister_timeout", "agent-reregister-timeout"),
        MesosFlag("slave_reregister_timeout", "agent-reregister-timeout"),
        MesosFlag("agent_removal_rate_limit", "agent-removal-rate-limit"),
        MesosFlag("recovery_agent_removal_limit", "recovery-agent-removal-limit"),
        MesosFlag("allocator_agent_recovery_factor", "allocation-recovery-factor"),
        MesosFlag("allocator_recovery_timeout", "allocation-recovery-timeout"),
        MesosFlag("max_completed_frameworks", "max-completed-frameworks"),
        MesosFlag("max_completed_tasks_per_framework", "max-completed-tasks-per-framework"),
        MesosFlag("max_unreachable_tasks_per_framework", "max-unreachable-tasks-per-framework"),
        MesosFlag("credentials", "credentials", convert=path_of),
        MesosFlag("authenticate_http_frameworks", "authenticate-http-frameworks"),
        MesosFlag("authenticate_frameworks", "authenticate-frameworks", "also covers gRPC"),
        MesosFlag("authenticate", "authenticate-frameworks"),
        MesosFlag("authenticate_agents", "authenticate-agents"),
        MesosFlag("authenticate_slaves", "authenticate-agents"),
        MesosFlag("authenticate_http", "authenticate-http-readwrite"),
        MesosFlag("rate_limits", "rate-limits", "also applies to HTTP schedulers", convert=path_of),
        MesosFlag("slave_removal_rate_limit", "agent-removal-rate-limit"),
        MesosFlag("recovery_slave_removal_limit", "recovery-agent-removal-limit"),
        MesosFlag("filter_gpu_resources", "filter-gpu-resources"),
        MesosFlag("min_allocatable_resources", "min-offer"),
        MesosFlag("fair_sharing_excluded_resource_names", "scarce-resources"),
        *ignored(
            "quorum registry registry_fetch_timeout registry_store_timeout log_auto_initialize",
            "with --zk the registry is kept in ZooKeeper, else in the work directory",
        ),
        *ignored(
            "registry_gc_interval registry_max_agent_age registry_max_agent_count",
            "registry retention is not configurable",
        ),
        *ignored("allocation_interval", "allocation follows each change; see --allocation-window"),
        *ignored("role_sorter user_sorter framework_sorter", "--allocator chooses the policy"),
        *ignored("roles", "any role may be used; `mesos-py roles` sets what each may have"),
        *ignored("domain", "agents of every region are offered to every framework"),
        *ignored("webui_dir", "the web console is built in, at /ui/"),
        *ignored("authentication_v0_timeout", "the timeout is 60 s"),
        *ignored("max_operator_event_stream_subscribers", "see --http-max-connections"),
        *ignored("publish_per_framework_metrics", "the set of metrics is not configurable"),
        *ignored(
            "offer_constraints_re2_max_mem offer_constraints_re2_max_program_size",
            "a pattern is limited to 1000 characters and 64 KB of memory",
        ),
        *refused("require_agent_domain registry_strict", NOT_ENFORCED),
        *refused("root_submissions", NOT_ENFORCED, unless="true"),
        *refused("whitelist", NOT_ENFORCED, unless="*"),
        *refused("authenticators", NO_MODULES, unless="crammd5"),
        *refused("authorizers", NO_MODULES, unless="local"),
        *refused("http_framework_authenticators", NO_MODULES, unless="basic"),
        *refused("master_contender", NO_MODULES),
    ),
)
