"""Mapping of mesos-agent 1.11 flags to `mesos-py agent` flags."""

from __future__ import annotations

from typing import Final

from agent.flags import ENV_PREFIX, AgentFlags
from agent.isolation.names import translate
from mesos_py.config.mesos_common_flags import COMMON, NO_MODULES
from mesos_py.config.mesos_compat import NOT_ENFORCED, MesosFlag, Table, ignored, path_of, refused


def _containerizers(names: str) -> str:
    return ",".join("posix" if name == "mesos" else name for name in names.split(","))


TABLE: Final = Table(
    AgentFlags,
    ENV_PREFIX,
    (
        MesosFlag(
            "master",
            "master",
            "zk://... is unchanged; HOST:PORT must use the gRPC port, 5060",
            convert=lambda value: value.removeprefix("master@"),
        ),
        *COMMON,
        MesosFlag("resources", "resources"),
        MesosFlag("attributes", "attributes"),
        MesosFlag("isolation", "isolation", "see the isolator names below", convert=translate),
        MesosFlag(
            "containerizers", "containerizers", "mesos maps to posix", convert=_containerizers
        ),
        MesosFlag("cgroups_root", "cgroups-root"),
        MesosFlag("cgroups_enable_cfs", "cgroups-enable-cfs"),
        MesosFlag("cgroups_limit_swap", "cgroups-limit-swap"),
        MesosFlag("container_disk_watch_interval", "container-disk-watch-interval"),
        MesosFlag("enforce_container_disk_quota", "enforce-container-disk-quota"),
        MesosFlag("executor_registration_timeout", "executor-registration-timeout"),
        MesosFlag("executor_reregistration_timeout", "executor-reregistration-timeout"),
        MesosFlag("executor_shutdown_grace_period", "executor-shutdown-grace-period"),
        MesosFlag("http_heartbeat_interval", "http-heartbeat-interval"),
        MesosFlag("recover", "recover"),
        MesosFlag("recovery_timeout", "recovery-timeout"),
        MesosFlag("registration_backoff_factor", "registration-backoff"),
        MesosFlag("max_completed_executors_per_framework", "max-completed-executors"),
        MesosFlag("gc_delay", "gc-delay"),
        MesosFlag("gc_disk_headroom", "gc-disk-headroom"),
        MesosFlag("disk_watch_interval", "disk-watch-interval"),
        MesosFlag("docker_socket", "docker-socket"),
        MesosFlag("docker_config", "docker-config", convert=path_of),
        MesosFlag("docker_registry", "docker-registry", "not a directory or an HDFS URL"),
        MesosFlag("image_providers", "image-providers", "only docker"),
        MesosFlag("image_gc_config", "image-gc-config", "on by default", convert=path_of),
        MesosFlag("fetcher_cache_size", "fetcher-cache-size"),
        MesosFlag("fetcher_stall_timeout", "fetcher-stall-timeout"),
        MesosFlag("frameworks_home", "frameworks-home"),
        MesosFlag("default_role", "default-role"),
        MesosFlag("domain", "domain"),
        MesosFlag("switch_user", "switch-user"),
        MesosFlag("credential", "credential", "sent as Basic authentication", convert=path_of),
        MesosFlag("http_credentials", "http-credentials", convert=path_of),
        MesosFlag("authenticate_http_executors", "authenticate-http-executors"),
        MesosFlag("jwt_secret_key", "jwt-secret-key", "tokens are not JWTs", convert=path_of),
        MesosFlag("executor_secret_key", "jwt-secret-key", convert=path_of),
        *ignored("strict", "recovery errors are logged and the agent continues"),
        *ignored(
            "launcher launcher_dir runtime_dir systemd_enable_support systemd_runtime_directory",
            "tasks are started by the agent's own warden",
        ),
        *ignored("agent_features", "the agent's capabilities are not configurable"),
        *ignored("agent_subsystems slave_subsystems", "use systemd to put the agent in a cgroup"),
        *ignored("cgroups_hierarchy", "hierarchies are found where they are mounted"),
        *ignored("cgroups_destroy_timeout", "removing a cgroup is retried until it succeeds"),
        *ignored("cgroups_cpu_enable_pids_and_tids_count", "the cgroups isolator always counts"),
        *ignored(
            "cgroups_net_cls_primary_handle cgroups_net_cls_secondary_handles"
            " perf_duration perf_events perf_interval",
            "the net_cls and perf_event controllers are not used",
        ),
        *ignored("container_logger", "logs are rotated by --max-log-size and --max-log-files"),
        *ignored("docker docker_mesos_image", "the agent talks to dockerd by --docker-socket"),
        *ignored("docker_remove_delay", "containers are removed once their exit is checkpointed"),
        *ignored("docker_stop_timeout", "the task's own grace period applies"),
        *ignored("docker_kill_orphans", "orphaned containers are always killed"),
        *ignored("appc_simple_discovery_uri_prefix appc_store_dir", "appc is not supported"),
        *ignored("docker_store_dir", "the image store is in the work directory"),
        *ignored("image_provisioner_backend", "images always use overlayfs"),
        *ignored("docker_ignore_runtime", "an image's entry point and environment always apply"),
        *ignored("host_path_volume_force_creation", "the agent does not create host paths"),
        *ignored("docker_volume_checkpoint_dir docker_volume_chown", "dockerd manages its volumes"),
        *ignored(
            "default_container_dns default_container_shm_size executor_environment_variables",
            "there is no agent-wide default; set it in the task",
        ),
        *ignored("sandbox_directory", "the mount point is fixed; tasks find it in MESOS_SANDBOX"),
        *ignored("fetcher_cache_dir", "the cache is in the work directory"),
        *ignored("hadoop_home", "the fetcher does not run the hadoop command"),
        *ignored("gc_non_executor_container_sandboxes", "they are collected with their parent"),
        *ignored("http_command_executor", "command tasks need no executor"),
        *ignored("http_executor_domain_sockets domain_socket_location", "HTTP executors use TCP"),
        *ignored("executor_reregistration_retry_interval", "v0 executors cannot connect"),
        *ignored("ip6 ip6_discovery_command", "an agent has one address; --ip accepts IPv6"),
        *ignored(
            "network_cni_config_dir network_cni_metrics network_cni_plugins_dir"
            " network_cni_root_dir_persist",
            "CNI is not supported; see --isolation network",
        ),
        *ignored(
            "csi_plugin_config_dir resource_provider_config_dir volume_gid_range",
            "CSI, resource providers and shared volumes are not supported",
        ),
        *ignored(
            "oversubscribed_resources_interval qos_correction_interval_min"
            " revocable_cpu_low_priority",
            "oversubscription is not supported",
        ),
        *ignored(
            "reconfiguration_policy",
            "while tasks run, resources must still cover them and attributes may only be added",
        ),
        *ignored(
            "authentication_backoff_factor authentication_timeout_max authentication_timeout_min",
            "authentication is part of registration",
        ),
        # These exist only in Mesos builds with the optional isolators.
        *ignored(
            "ephemeral_ports_per_container eth0_name lo_name egress_unique_flow_per_container"
            " egress_flow_classifier_parent network_enable_socket_statistics_summary"
            " network_enable_socket_statistics_details network_enable_snmp_statistics"
            " check_agent_port_range_only container_ports_watch_interval"
            " container_ports_isolated_range xfs_project_range",
            "the network/port_mapping, network/ports and disk/xfs isolators are not supported",
        ),
        *refused(
            "allowed_capabilities bounding_capabilities"
            " effective_capabilities allowed_devices nvidia_gpu_devices seccomp_config_dir"
            " seccomp_profile_name disallow_sharing_agent_ipc_namespace"
            " disallow_sharing_agent_pid_namespace enforce_container_ports"
            " egress_rate_limit_per_container xfs_kill_containers",
            NOT_ENFORCED,
        ),
        *refused("default_container_info", "not supported; tasks would run outside that container"),
        *refused("authenticatee", NO_MODULES, unless="crammd5"),
        *refused("authorizer", NO_MODULES, unless="local"),
        *refused(
            "resource_estimator qos_controller secret_resolver disk_profile_adaptor", NO_MODULES
        ),
    ),
)
