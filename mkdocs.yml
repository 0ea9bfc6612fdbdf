site_name: mesos-py
site_description: Share a few GPU servers in a research group, without an administrator or Kubernetes
site_dir: build/site
use_directory_urls: false  # Links also work without a web server.

theme:
  name: material
  font: false  # Fonts would be loaded from a CDN.
  features: [navigation.footer, navigation.indexes, search.highlight]
  palette:
    - media: "(prefers-color-scheme: light)"
      scheme: default
      toggle: { icon: material/weather-night, name: Switch to dark mode }
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      toggle: { icon: material/weather-sunny, name: Switch to light mode }
extra_css: [style.css]

markdown_extensions:
  - tables
  - toc: { permalink: true, toc_depth: 3 }
  - pymdownx.highlight
  - pymdownx.superfences

plugins:
  - search
  - mkdocstrings:
      handlers:
        python:
          options:
            docstring_style: google
            # Omit private names and protobuf boilerplate.
            filters: ["!^_", "!_FIELD_NUMBER$", "!^(DESCRIPTOR|HasField|ClearField|WhichOneof)$"]
            inherited_members: true
            merge_init_into_class: true
            line_length: 90
            separate_signature: true
            show_bases: false
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home: index.md
  - Tutorials:
      - quickstart.md
      - tutorials/lab.md
      - tutorials/commands.md
      - tutorials/functions.md
      - tutorials/service.md
      - tutorials/two-teams.md
      - tutorials/framework.md
  - User guides:
      - guides/index.md
      - Daily work on GPUs:
          - guides/choosing.md
          - guides/interactive.md
          - guides/gpus.md
          - guides/projects.md
          - guides/queue.md
          - guides/many-jobs.md
          - guides/notifications.md
          - guides/checkpoints.md
          - guides/training.md
      - Commands, files and images:
          - guides/run.md
          - guides/batch.md
          - guides/files.md
          - guides/secrets.md
          - guides/images.md
      - Slurm, Python, Spark, Dask and MPI:
          - guides/slurm.md
          - guides/functions.md
          - guides/spark.md
          - guides/dask.md
          - guides/mpi.md
      - Services:
          - guides/services.md
          - guides/fixed-ports.md
          - guides/volumes.md
      - Your own framework:
          - sdk/schedulers.md
          - sdk/shared-state.md
          - sdk/executors.md
          - sdk/testing.md
          - sdk/plugins.md
  - Operator guides:
      - operations/index.md
      - Set up:
          - operations/install.md
          - operations/administrators.md
          - operations/install-with-tokens.md
          - operations/manual-install.md
          - operations/zookeeper.md
          - operations/isolation.md
          - operations/security.md
      - Divide among teams:
          - operations/logins.md
          - operations/tenants.md
          - operations/quotas.md
          - operations/plans.md
          - operations/reservations.md
      - Keep running:
          - operations/console.md
          - operations/monitoring.md
          - operations/troubleshooting.md
          - operations/maintenance.md
          - operations/upgrade.md
          - operations/backup.md
          - operations/lost-registry.md
  - Concepts:
      - concepts/index.md
      - concepts/overview.md
      - concepts/sharing.md
      - concepts/preemption.md
      - concepts/plans.md
      - concepts/offers.md
      - concepts/high-availability.md
      - concepts/security.md
      - concepts/alternatives.md
  - Reference:
      - reference/index.md
      - Commands and files:
          - reference/cli.md
          - reference/job-file.md
          - reference/plan-file.md
          - reference/configuration.md
          - reference/glossary.md
      - Jobs:
          - reference/jobs/services.md
          - reference/jobs/batch.md
          - reference/jobs/submissions.md
          - reference/jobs/experiments.md
          - reference/jobs/queue.md
          - reference/jobs/gangs.md
          - reference/jobs/placement.md
          - reference/jobs/files.md
          - reference/jobs/addresses.md
          - reference/jobs/templates.md
          - reference/jobs/sidecars.md
          - reference/retries.md
      - Tasks:
          - reference/tasks/sandboxes.md
          - reference/tasks/logs.md
          - reference/tasks/results.md
          - reference/tasks/copies.md
          - reference/tasks/environment.md
          - reference/tasks/uploads.md
          - reference/tasks/projects.md
          - reference/tasks/fetcher.md
          - reference/tasks/secrets.md
          - reference/tasks/images.md
          - reference/tasks/gpus.md
          - reference/tasks/default-size.md
          - reference/tasks/volumes.md
          - reference/tasks/stopping.md
          - reference/tasks/health-checks.md
          - reference/tasks/task-groups.md
          - reference/tasks/nested-containers.md
          - reference/tasks/shells.md
      - Scheduling:
          - reference/scheduling-rules.md
          - reference/scheduling/allocation.md
          - reference/scheduling/pausing.md
          - reference/scheduling/plans.md
          - reference/scheduling/reservations.md
          - reference/scheduling/transactions.md
          - reference/scheduling/simulator.md
      - Installation:
          - reference/cluster/setup.md
          - reference/cluster/supported-versions.md
          - reference/cluster/zookeeper.md
          - reference/cluster/compose.md
          - reference/cluster/sizing.md
          - reference/cluster/capacity.md
          - reference/cluster/compiled-master.md
          - reference/stability.md
      - Isolation and containers:
          - reference/cluster/isolation.md
          - reference/cluster/limits.md
          - reference/cluster/networks.md
          - reference/cluster/relay.md
          - reference/cluster/image-store.md
          - reference/cluster/docker.md
      - Operation:
          - reference/cluster/console.md
          - reference/cluster/monitoring.md
          - reference/metrics.md
          - reference/cluster/doctor.md
          - reference/cluster/firewalls.md
          - reference/cluster/troubleshooting.md
          - reference/cluster/agent-health.md
          - reference/cluster/history.md
          - reference/cluster/maintenance.md
          - reference/cluster/failover.md
          - reference/cluster/backups.md
          - reference/cluster/registry-recovery.md
      - Security:
          - reference/security/authentication.md
          - reference/security/certificates.md
          - reference/security/access-control.md
          - reference/security/policy.md
          - reference/security/rollout.md
          - reference/security/threat-model.md
      - Engines:
          - reference/engines/futures.md
          - reference/engines/spark.md
          - reference/engines/dask.md
          - reference/engines/mpi.md
          - reference/engines/slurm.md
      - HTTP and gRPC:
          - reference/jobs-api.md
          - reference/submissions-api.md
          - reference/http-api.md
          - reference/protocol-limits.md
      - Python:
          - reference/python-api.md
          - reference/sdk/schedulers.md
          - reference/sdk/shared-state.md
          - reference/sdk/executors.md
          - reference/sdk/plugins.md
          - reference/api/sdk.md
          - reference/api/operator.md
          - reference/api/jobs.md
          - reference/api/futures.md
          - reference/api/dask.md
          - reference/api/plugins.md
          - reference/api/testing.md
  - Benchmarks:
      - benchmarks/index.md
      - benchmarks/scale.md
      - benchmarks/failover.md
      - benchmarks/jobs.md
      - benchmarks/submissions.md
      - benchmarks/futures.md
      - benchmarks/relay.md
      - benchmarks/results.md
      - benchmarks/engines.md
      - benchmarks/isolation.md
      - benchmarks/security.md
      - benchmarks/published.md
  - Migration from Mesos:
      - operations/migrating-from-mesos.md
      - operations/marathon-clients.md
      - reference/mesos-differences.md
      - reference/job-import.md
      - reference/marathon-api.md
      - reference/v0-protocol.md
  - Frozen engines:
      - reference/engines/frozen.md
      - reference/engines/mapreduce.md
      - reference/api/mapreduce.md
      - reference/engines/rdd.md
      - reference/api/rdd.md
      - reference/engines/webfarm.md
      - reference/engines/flow.md
      - reference/engines/torque.md
  - For contributors:
      - internals/index.md
      - internals/architecture.md
      - internals/allocator.md
      - internals/testing.md
      - internals/style.md
      - internals/releasing.md
      - Design decisions:
          - internals/decisions/0001-dependencies.md
          - internals/decisions/0002-warden.md
          - internals/decisions/0003-checkpoint.md
          - internals/decisions/0004-registry.md
          - internals/decisions/0005-revocation.md
          - internals/decisions/0006-lean-front.md
          - internals/decisions/0007-mapreduce.md
          - internals/decisions/0008-rdd.md
          - internals/decisions/0009-clients-in-the-tests.md
          - internals/decisions/0010-master-performance.md
          - internals/decisions/0011-transactions.md
          - internals/decisions/0012-security.md
          - internals/decisions/0013-plan-allocator.md
          - internals/decisions/0014-console.md
          - internals/decisions/0015-jobs.md
          - internals/decisions/0016-images.md
          - internals/decisions/0017-front-ends.md
          - internals/decisions/0018-json-calls.md
