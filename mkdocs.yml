site_name: mesos-py
site_dir: build/site
use_directory_urls: false  # Links also work without a web server.

theme:
  name: material
  font: false  # Fonts would be loaded from a CDN.
  features: [content.code.copy, navigation.footer, navigation.indexes, search.highlight]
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
            show_bases: false
            show_if_no_docstring: true
            show_root_heading: true
            show_signature_annotations: true
            show_source: false

nav:
  - Home: index.md
  - quickstart.md
  - Concepts:
      - concepts/overview.md
      - concepts/alternatives.md
      - concepts/sharing.md
      - concepts/preemption.md
      - reference/scheduling/allocation.md
      - reference/scheduling/plans.md
      - concepts/shared-state.md
      - concepts/high-availability.md
      - concepts/glossary.md
  - Running jobs:
      - reference/jobs/services.md
      - reference/jobs/batch.md
      - reference/jobs/submissions.md
      - reference/jobs/gangs.md
      - reference/engines/spark.md
      - reference/engines/dask.md
      - reference/engines/futures.md
      - reference/engines/slurm.md
      - reference/engines/mpi.md
      - reference/engines/torque.md
      - reference/engines/flow.md
  - Configuring tasks:
      - reference/tasks/sandboxes.md
      - reference/tasks/environment.md
      - reference/tasks/uploads.md
      - reference/jobs/files.md
      - reference/jobs/templates.md
      - reference/tasks/fetcher.md
      - reference/tasks/secrets.md
      - reference/tasks/images.md
      - reference/tasks/gpus.md
      - reference/jobs/placement.md
      - reference/jobs/sidecars.md
      - reference/tasks/stopping.md
      - reference/scheduling/pausing.md
      - reference/tasks/health-checks.md
      - reference/tasks/volumes.md
      - reference/tasks/task-groups.md
      - reference/tasks/nested-containers.md
  - Cluster setup:
      - operations/install.md
      - operations/manual-install.md
      - operations/sizing.md
      - reference/cluster/compiled-master.md
      - reference/cluster/supported-versions.md
      - operations/isolation.md
      - reference/cluster/limits.md
      - reference/cluster/networks.md
      - reference/cluster/image-store.md
      - reference/cluster/docker.md
      - operations/plans.md
  - Security:
      - operations/security.md
      - reference/security/certificates.md
      - reference/security/access-control.md
      - reference/security/policy.md
      - reference/security/threat-model.md
  - Operations:
      - operations/console.md
      - operations/monitoring.md
      - reference/cluster/agent-health.md
      - reference/cluster/history.md
      - operations/troubleshooting.md
      - operations/maintenance.md
      - reference/scheduling/reservations.md
      - operations/upgrade.md
      - operations/backup.md
      - operations/lost-registry.md
      - reference/scheduling/simulator.md
  - Migration:
      - operations/migrating-from-mesos.md
      - reference/job-import.md
      - operations/marathon-clients.md
      - reference/marathon-api.md
      - reference/mesos-differences.md
      - reference/v0-protocol.md
  - SDK:
      - sdk/schedulers.md
      - sdk/shared-state.md
      - sdk/executors.md
      - sdk/testing.md
      - sdk/plugins.md
  - Frozen engines:
      - reference/engines/frozen.md
      - reference/engines/mapreduce.md
      - reference/engines/mapreduce-data.md
      - reference/engines/rdd.md
      - reference/engines/webfarm.md
  - Reference:
      - reference/cli.md
      - reference/configuration.md
      - reference/scheduling-rules.md
      - reference/job-file.md
      - reference/plan-file.md
      - reference/jobs-api.md
      - reference/submissions-api.md
      - reference/http-api.md
      - reference/metrics.md
      - reference/protocol-limits.md
      - reference/stability.md
  - Python API:
      - reference/python-api.md
      - reference/api/sdk.md
      - reference/api/operator.md
      - reference/api/jobs.md
      - reference/api/plugins.md
      - reference/api/testing.md
      - reference/api/mapreduce.md
      - reference/api/rdd.md
      - reference/api/dask.md
      - reference/api/futures.md
  - Internals:
      - internals/architecture.md
      - internals/allocator.md
      - internals/election.md
      - internals/frameworks.md
      - internals/flow.md
      - internals/testing.md
      - internals/mutation-tests.md
      - internals/style.md
      - internals/releasing.md
      - Design decisions:
          - internals/decisions/index.md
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
  - Benchmarks:
      - benchmarks/index.md
      - benchmarks/published.md
      - benchmarks/tasks.md
      - benchmarks/jobs.md
      - benchmarks/submissions.md
      - benchmarks/isolation.md
      - benchmarks/allocation.md
      - benchmarks/sharing.md
      - benchmarks/plans.md
      - benchmarks/scale.md
      - benchmarks/shared-state.md
      - benchmarks/scheduling.md
      - benchmarks/flow.md
      - benchmarks/flow-figures.md
      - benchmarks/failover.md
      - benchmarks/http.md
      - benchmarks/console.md
      - benchmarks/security.md
      - benchmarks/mapreduce.md
      - benchmarks/rdd.md
      - benchmarks/engines.md
      - benchmarks/futures.md
      - benchmarks/frameworks.md
