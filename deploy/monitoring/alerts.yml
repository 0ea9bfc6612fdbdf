# Alert rules for one mesos-py cluster. See docs/operations/monitoring.md.
# `X > 0 unless X offset ...` catches an event that precedes the first scrape of a new leader.

groups:
  - name: mesos-py-masters
    rules:
      - alert: MesosPyNoLeader
        expr: absent(mesos_py_master_leading == 1)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No master is the leader"
          description: "Check the masters, their disks and the ZooKeeper quorum. No new tasks can start."

      - alert: MesosPyMasterDown
        expr: up{job="mesos-py-master"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} cannot be scraped"
          description: "Start the master, or see the error on Prometheus's targets page."

      - alert: MesosPyMasterNotInElection
        expr: |
          max by (master) (mesos_py_master_election_candidate) == 0
          unless on () up{job="mesos-py-master"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.master }} has left the election"
          description: "Start the master, or check its connection to ZooKeeper. If you removed it, restart the other masters one at a time."

      - alert: MesosPyFrequentFailovers
        expr: max(mesos_py_master_epoch) - min(min_over_time((mesos_py_master_epoch > 0)[30m:1m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: "The leader changed {{ $value }} times in 30 minutes"
          description: "Check ZooKeeper's latency and the masters' logs."

      - alert: MesosPyRegistrySlow
        expr: |
          rate(mesos_py_master_registry_write_seconds_total[10m])
          / rate(mesos_py_master_registry_writes_total[10m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Registry writes take {{ $value | humanizeDuration }}"
          description: "Check the disks of ZooKeeper, or of a standalone master."

      - alert: MesosPyRegistrySuspect
        expr: mesos_py_master_registry_suspect > 0
        labels: {severity: critical}
        annotations:
          summary: "The registry of {{ $labels.instance }} is empty, out of date or from another cluster"
          description: "Run `mesos-py registry restore FILE` or `mesos-py registry accept`. See docs/operations/lost-registry.md."

      - alert: MesosPyRegistryUnused
        expr: mesos_py_master_registry_unused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} has left its previous registry unused"
          description: "--zk was added or removed. The master's log says how to restore or discard the previous registry."

      - alert: MesosPyBackupFailing
        expr: mesos_py_master_backup_failing > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} cannot back up the registry"
          description: "Check the space and permissions of --backup-dir. The master's log has the cause."

      - alert: MesosPyBackupOld
        expr: time() - max(mesos_py_master_backup_last_success_timestamp_seconds) > 2 * 86400
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "No master has backed up the registry for two days"
          description: "Check the leader's --backup-dir, --backup-interval and log."

      - alert: MesosPyHistoryFailing
        expr: |
          increase(mesos_py_master_history_write_failures_total[15m]) > 0
          or (mesos_py_master_history_write_failures_total > 0 unless mesos_py_master_history_write_failures_total offset 15m)
          or increase(mesos_py_master_history_records_dropped_total[15m]) > 0
          or (mesos_py_master_history_records_dropped_total > 0 unless mesos_py_master_history_records_dropped_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "Master {{ $labels.instance }} is failing to record finished tasks"
          description: "Check the disk of its work directory and its log. Scheduling continues."

      - alert: MesosPyInternalErrors
        expr: |
          delta(mesos_py_master_step_failures[15m]) > 0
          or increase(mesos_py_master_http_failures_total[15m]) > 0
          or delta(mesos_py_agent_http_requests_failed[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.hostname $labels.instance }} had an internal error"
          description: "Report the traceback in its log as a bug."

  - name: mesos-py-zookeeper
    rules:
      - alert: MesosPyZooKeeperServerDown
        expr: min by (server) (mesos_py_master_zookeeper_server_up) == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "ZooKeeper server {{ $labels.server }} does not serve every master"
          description: "`mesos-py doctor` gives the reason. Without a majority of the servers, no master can lead."

      - alert: MesosPyZooKeeperVersionUnsafe
        expr: max by (server) (mesos_py_master_zookeeper_server_unsafe_version) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "ZooKeeper server {{ $labels.server }} runs a version that can lose committed writes"
          description: "Upgrade ZooKeeper to 3.9.4 or newer, one server at a time."

      - alert: MesosPyZooKeeperCertificateExpiring
        expr: |
          min by (server) (mesos_py_master_zookeeper_server_certificate_expiry_seconds) - time() < 30 * 86400
          or mesos_py_master_zookeeper_client_certificate_expiry_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The ZooKeeper certificate chain of {{ or $labels.server $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the certificate or its CA. Restart ZooKeeper servers one at a time."

  - name: mesos-py-agents
    rules:
      - alert: MesosPyNoActiveAgents
        expr: max(mesos_py_master_agent_states{state="active"}) == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "No agent can take tasks"
          description: "Run `mesos-py doctor`."

      - alert: MesosPyAgentDown
        expr: max by (agent, hostname) (mesos_py_master_agent_down)
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.hostname }} is not connected to the leader"
          description: "Restore it, or run `mesos-py gone {{ $labels.agent }}` if it will not return."

      - alert: MesosPyAgentUnhealthy
        expr: max by (hostname, check) (mesos_py_master_agent_problem or mesos_py_agent_health_check_failing) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.hostname }} fails its {{ $labels.check }} check"
          description: "It takes no new tasks. `mesos-py doctor` gives the reason."

      - alert: MesosPyDeviceMissing
        expr: max by (hostname, resource) (mesos_py_master_agent_devices_missing) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.hostname }} is missing {{ $value }} of its {{ $labels.resource }}"
          description: "They are not offered. `mesos-py agents` gives their names and the reason."

      - alert: MesosPyGpuFaulty
        expr: max by (hostname, cause) (mesos_py_master_agent_devices_withheld{cause=~"hardware|driver|failures"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.hostname }} withholds {{ $value }} GPUs ({{ $labels.cause }})"
          description: "`mesos-py queue --gpus` gives the reason."

      - alert: MesosPyAgentScrapeFailing
        expr: up{job="mesos-py-agent"} == 0 unless on (hostname) mesos_py_master_agent_down
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Agent {{ $labels.hostname }} cannot be scraped"
          description: "Check that Prometheus can reach {{ or $labels.hostname $labels.instance }}, and the error on its targets page."

      - alert: MesosPyDiscoveryFailing
        expr: max(mesos_py_master_agents_connected) > 0 unless on () up{job="mesos-py-agent"}
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Prometheus has discovered no agents"
          description: "Check the URLs in http_sd_configs, and Prometheus's log."

      - alert: MesosPyAgentCloned
        expr: |
          increase(mesos_py_master_agent_clones_refused_total[15m]) > 0
          or (mesos_py_master_agent_clones_refused_total > 0 unless mesos_py_master_agent_clones_refused_total offset 15m)
        labels: {severity: warning}
        annotations:
          summary: "An agent was started from a copy of another's work directory"
          description: "Find it in the leader's log, and give it an empty work directory."

      - alert: MesosPyLaunchesReturned
        expr: sum(increase(mesos_py_master_launches_returned_total[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Agents keep handing back tasks that they cannot start"
          description: "Look for an agent whose health checks fail intermittently."

      - alert: MesosPyPolicyOutdated
        expr: max(mesos_py_master_agents_outdated_policy) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents do not enforce the current security policy"
          description: "`mesos-py doctor` names them."

  - name: mesos-py-hosts
    rules:
      - alert: MesosPyDiskLow
        expr: |
          (mesos_py_master_work_dir_free_bytes < 10 * 2^30) / mesos_py_master_work_dir_size_bytes < 0.05
          or (mesos_py_agent_work_dir_free_bytes < 10 * 2^30) / mesos_py_agent_work_dir_size_bytes < 0.05
          or mesos_py_master_work_dir_free_inodes / mesos_py_master_work_dir_inodes < 0.05
          or mesos_py_agent_work_dir_free_inodes / mesos_py_agent_work_dir_inodes < 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The work directory of {{ or $labels.hostname $labels.instance }} is running out of space or inodes"
          description: "Free some, or enlarge the file system."

      - alert: MesosPyDescriptorsLow
        expr: |
          mesos_py_master_open_fds / mesos_py_master_max_fds > 0.8
          or mesos_py_agent_open_fds / mesos_py_agent_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.hostname $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          description: "Raise LimitNOFILE in its unit."

      - alert: MesosPyClockSkew
        expr: |
          abs(mesos_py_master_time_seconds - timestamp(mesos_py_master_time_seconds)) > 15
          or abs(mesos_py_agent_time_seconds - timestamp(mesos_py_agent_time_seconds)) > 15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of {{ or $labels.hostname $labels.instance }} is {{ $value | humanizeDuration }} from Prometheus's"
          description: "Turn on time synchronization on both hosts."

      - alert: MesosPyDaemonRestarting
        expr: |
          changes(mesos_py_master_start_time_seconds[30m]) >= 3
          or changes(mesos_py_agent_start_time_seconds[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.hostname $labels.instance }} restarted {{ $value }} times in 30 minutes"
          description: "See its log, and look for OOM kills in the kernel's."

      - alert: MesosPyCertificateExpiring
        expr: |
          mesos_py_master_security_certificate_expiry_seconds - time() < 30 * 86400
          or mesos_py_agent_security_certificate_expiry_seconds - time() < 30 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate chain of {{ or $labels.hostname $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "`mesos-py doctor` says whether the certificate or a CA expires, and how to renew it."

      - alert: MesosPyCertificateRenewalFailing
        expr: |
          mesos_py_master_security_certificate_renewal_failing > 0
          or mesos_py_agent_security_certificate_renewal_failing > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.hostname $labels.instance }} cannot renew its certificate"
          description: "The daemon's log has the cause. Correct it before the certificate expires."

      - alert: MesosPySecuritySettingsStale
        expr: |
          mesos_py_master_security_stale_settings > 0
          or mesos_py_agent_security_stale_settings > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A security file of {{ or $labels.hostname $labels.instance }} is out of date or not in effect"
          description: "Correct the file that its log names."

      - alert: MesosPyAuditRecordsLost
        expr: |
          increase(mesos_py_master_security_lost_audit_records_total[15m]) > 0
          or increase(mesos_py_agent_security_lost_audit_records_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ or $labels.hostname $labels.instance }} cannot write its audit log"
          description: "Check the disk and permissions of --audit-log."

  - name: mesos-py-workload
    rules:
      - alert: MesosPyCapacityLow
        expr: |
          sum by (resource) (mesos_py_master_resources{state=~"allocated|unavailable"})
          / sum by (resource) (mesos_py_master_capacity) > 0.9
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "{{ $value | humanizePercentage }} of {{ $labels.resource }} is allocated or unavailable"
          description: "Add agents, or return inactive ones to service."

      - alert: MesosPyTasksWaiting
        expr: max by (role) (mesos_py_master_role_waiting_tasks) > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "Role {{ $labels.role }} has had waiting tasks for 30 minutes"
          description: "`mesos-py explain` gives the reason."

      - alert: MesosPyTasksFailing
        expr: |
          (sum(increase(mesos_py_master_task_states_total{state=~"TASK_(FAILED|LOST|DROPPED|GONE)"}[15m])) >= 10)
          > sum(increase(mesos_py_master_task_states_total{state="TASK_FINISHED"}[15m]))
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "More tasks fail than finish"
          description: "Look for a common agent or framework in `mesos-py tasks --all`."

  - name: mesos-py-jobs
    rules:
      - alert: MesosPyJobSchedulerDown
        expr: mesos_py_master_job_scheduler_up == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The job scheduler on {{ $labels.instance }} does not answer"
          description: "Tasks keep running, but none is replaced or scheduled. See the leader's log."

      - alert: MesosPyJobSchedulerRestarting
        expr: increase(mesos_py_master_job_scheduler_restarts_total[30m]) >= 3
        labels: {severity: warning}
        annotations:
          summary: "The job scheduler on {{ $labels.instance }} keeps restarting"
          description: "See the leader's log, and look for OOM kills in the kernel's."

      - alert: MesosPyJobDown
        expr: |
          max by (name, role) (mesos_py_master_job_wanted_instances) > 0
          unless max by (name, role) (mesos_py_master_job_ready_instances) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Job {{ $labels.name }} has no ready instance"
          description: "`mesos-py job status {{ $labels.name }}` says why instances wait or fail."

      - alert: MesosPyJobDegraded
        expr: |
          (max by (name, role) (mesos_py_master_job_ready_instances) > 0)
          < max by (name, role) (mesos_py_master_job_wanted_instances)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.name }} has too few ready instances: {{ $value }}"
          description: "`mesos-py job status {{ $labels.name }}` says why instances wait or fail."

      - alert: MesosPyJobCrashLooping
        expr: |
          max by (name, role) (increase(mesos_py_master_job_failures_total{type!="batch"}[30m])) >= 5
        labels: {severity: warning}
        annotations:
          summary: "Instances of job {{ $labels.name }} keep failing"
          description: "See `mesos-py job status {{ $labels.name }}` and `mesos-py job logs {{ $labels.name }}`."

      - alert: MesosPyJobUpdateFailed
        expr: max by (name, role, state) (mesos_py_master_job_update{state=~"rolled_back|failed|halted"})
        labels: {severity: warning}
        annotations:
          summary: "The last update of job {{ $labels.name }} ended as {{ $labels.state }}"
          description: "`mesos-py job history {{ $labels.name }}` has the cause. Apply a corrected version."

      - alert: MesosPyJobUpdateWaiting
        expr: max by (name, role, state) (mesos_py_master_job_update{state=~"waiting|awaiting_promotion"})
        for: 30m
        labels: {severity: info}
        annotations:
          summary: "The update of job {{ $labels.name }} is still {{ $labels.state }}"
          description: "Promote it, roll it back, or repair the jobs that its `after` names."

      - alert: MesosPyJobRunFailed
        expr: max by (name, role) (mesos_py_master_job_last_run_failed{recurring="true"}) > 0
        labels: {severity: warning}
        annotations:
          summary: "The last run of job {{ $labels.name }} failed"
          description: "See `mesos-py job logs {{ $labels.name }}`, then repeat the run with `mesos-py job start`."

      # Runs are missed during outages, so increase() would lack the earlier sample, or find it
      # under another master.
      - alert: MesosPyJobRunsMissed
        expr: |
          max by (name, role) (mesos_py_master_job_missed_runs_total)
          > max by (name, role) (last_over_time(mesos_py_master_job_missed_runs_total[1d] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "Job {{ $labels.name }} missed a scheduled run"
          description: "`mesos-py job history {{ $labels.name }}` has the times. Catch up with `mesos-py job start`."

      - alert: MesosPyJobRunsSkipped
        expr: max by (name, role) (increase(mesos_py_master_job_skipped_runs_total[15m])) > 0
        labels: {severity: info}
        annotations:
          summary: "Job {{ $labels.name }} skipped a run because an earlier one was active"
          description: "If that run hangs, set `timeout`. Otherwise change the schedule or `schedule.overlap`."

      - alert: MesosPyJobOrphans
        expr: max(mesos_py_master_job_orphans) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks belong to no stored job"
          description: "The console's Jobs page lists them. Apply their jobs again, then kill them."

      - alert: MesosPyJobStorageLow
        expr: max(mesos_py_master_job_storage_bytes / mesos_py_master_job_storage_limit_bytes) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Jobs use {{ $value | humanizePercentage }} of their storage"
          description: "Delete unused jobs, and set `delete_after` on one-off ones. At the limit, new jobs are refused."
