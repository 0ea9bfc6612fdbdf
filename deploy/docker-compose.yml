# A single-machine cluster that tolerates the loss of one master and one ZooKeeper server:
#
#   docker-compose up -d --build --scale agent=3
#   docker-compose run --rm client agents
#   docker-compose run --rm client run -n 3 hostname
#   docker-compose down                         # add --volumes to delete all state
#
# Its daemons run with --insecure: every account on the machine can reach the containers' addresses,
# and can then run commands as root in the agents' containers.
#
# The profile `secure` is a separate cluster that uses --security-dir, for TLS, authentication and
# ACLs. Name its agents, or Compose starts both clusters:
#
#   docker-compose --profile secure up -d --build secure-agent1 secure-agent2
#   docker-compose --profile secure run --rm secure-client agents
#   docker-compose --profile secure run --rm secure-init revoke /security agent2
#
# Requires Compose v2 (`docker compose`) or docker-compose 1.29 or later. Set MESOS_PY_IMAGE, BASE,
# ZOOKEEPER_IMAGE and AGENT_RESOURCES in the environment or `.env`. See docs/operations/manual-install.md.

x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.9}
  restart: unless-stopped
  # A server reports "Mode" only while it is part of a quorum.
  healthcheck:
    test: ["CMD-SHELL", "echo srvr | nc -w 20 127.0.0.1 2181 | grep -q '^Mode: '"]
    interval: 5s
    timeout: 60s
    retries: 6
    start_period: 300s

x-zookeeper-environment: &zookeeper-environment
  ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  # Old snapshots are removed once a day.
  ZOO_AUTOPURGE_PURGEINTERVAL: "24"

x-mesos-py: &mesos-py
  image: ${MESOS_PY_IMAGE:-mesos-py}
  # The service `image` builds or pulls it.
  pull_policy: never

x-master: &master
  <<: *mesos-py
  command: ["master"]
  restart: unless-stopped
  stop_grace_period: 20s
  environment:
    MESOS_PY_MASTER_ZK: zk://zk1,zk2,zk3/mesos
    MESOS_PY_MASTER_INSECURE: "true"
  # Masters also wait for ZooKeeper themselves; use `--no-deps` to start one while a server is down.
  depends_on:
    image: {condition: service_completed_successfully}
    zk1: {condition: service_healthy}
    zk2: {condition: service_healthy}
    zk3: {condition: service_healthy}

x-secure: &secure
  profiles: ["secure"]
  networks: ["secure"]

x-secure-master: &secure-master
  <<: [*mesos-py, *secure]
  command: ["master"]
  restart: unless-stopped
  stop_grace_period: 20s
  environment:
    MESOS_PY_MASTER_SECURITY_DIR: /etc/mesos-py/identity
    MESOS_PY_MASTER_AUDIT_LOG: audit.log
    # The URL contains the ZooKeeper password, which only masters have.
    MESOS_PY_MASTER_ZK: file:///etc/mesos-py/identity/zk-url
    HEALTH_URL: https://localhost:5050/health
  # The image's own check reads /metrics, which needs TLS and a login here.
  healthcheck: &secure-healthcheck
    test:
      - CMD
      - python3
      - -c
      - >-
        import os, ssl; from urllib.request import urlopen;
        context = ssl.create_default_context(cafile='/etc/mesos-py/identity/ca.pem');
        urlopen(os.environ['HEALTH_URL'], timeout=20, context=context)
  depends_on:
    secure-zk: {condition: service_healthy}

x-secure-agent: &secure-agent
  <<: [*mesos-py, *secure]
  command: ["agent"]
  user: root
  restart: unless-stopped
  stop_grace_period: 30s
  environment:
    MESOS_PY_AGENT_SECURITY_DIR: /etc/mesos-py/identity
    MESOS_PY_AGENT_AUDIT_LOG: audit.log
    MESOS_PY_AGENT_MASTER: zk+tls://secure-zk:2281/mesos
    MESOS_PY_AGENT_RESOURCES: ${AGENT_RESOURCES:-cpus:2;mem:2048;disk:10240}
    MESOS_PY_AGENT_TASKS_ON_EXIT: end
    HEALTH_URL: https://localhost:5052/health
  healthcheck: *secure-healthcheck
  depends_on:
    secure-master1: {condition: service_healthy}
    secure-master2: {condition: service_healthy}

services:
  # The only service with `build`, because concurrent builds of one tag can fail. It exits at once.
  image:
    image: ${MESOS_PY_IMAGE:-mesos-py}
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args:
        BASE: ${BASE:-python:3.14-slim}
    entrypoint: ["true"]
    network_mode: none
    healthcheck: {disable: true}

  zk1:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: "1"}
    volumes: ["zk1-data:/data", "zk1-log:/datalog"]
  zk2:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: "2"}
    volumes: ["zk2-data:/data", "zk2-log:/datalog"]
  zk3:
    <<: *zookeeper
    environment: {<<: *zookeeper-environment, ZOO_MY_ID: "3"}
    volumes: ["zk3-data:/data", "zk3-log:/datalog"]

  master1:
    <<: *master
    hostname: master1
    volumes: ["master1:/var/lib/mesos-py/master"]
  master2:
    <<: *master
    hostname: master2
    volumes: ["master2:/var/lib/mesos-py/master"]
  master3:
    <<: *master
    hostname: master3
    volumes: ["master3:/var/lib/mesos-py/master"]

  agent:
    <<: *mesos-py
    command: ["agent"]
    # Starting tasks as other users requires root.
    user: root
    restart: unless-stopped
    # Longer than --executor-shutdown-grace-period.
    stop_grace_period: 30s
    environment:
      MESOS_PY_AGENT_MASTER: zk://zk1:2181,zk2:2181,zk3:2181/mesos
      MESOS_PY_AGENT_INSECURE: "true"
      # By default, every agent would offer the whole machine.
      MESOS_PY_AGENT_RESOURCES: ${AGENT_RESOURCES:-cpus:2;mem:2048;disk:10240}
      # Tasks cannot outlive the agent's container, so stop them gracefully on exit.
      MESOS_PY_AGENT_TASKS_ON_EXIT: end
    # An anonymous volume per agent, because agents cannot share a work directory.
    volumes: ["/var/lib/mesos-py/agent"]
    depends_on:
      master1: {condition: service_healthy}
      master2: {condition: service_healthy}
      master3: {condition: service_healthy}

  # Started only on demand: `docker-compose run --rm client ARGS` runs `mesos-py ARGS` in the
  # cluster.
  client:
    <<: *mesos-py
    profiles: ["client"]
    environment:
      MESOS_PY_MASTER: zk://zk1:2181,zk2:2181,zk3:2181/mesos
    healthcheck: {disable: true}

  # ---- Profile `secure` ---------------------------------------------------------------------------

  # The only container with the authority's key. Arguments go to `mesos-py security`.
  secure-init:
    <<: *mesos-py
    profiles: ["secure"]
    network_mode: none
    user: root
    entrypoint: ["sh", "/secure-init.sh"]
    healthcheck: {disable: true}
    volumes:
      - ./secure-init.sh:/secure-init.sh:ro
      - secure-authority:/security
      - secure-policy:/out/policy
      - secure-zk-identity:/out/zk
      - secure-master1-identity:/out/master1
      - secure-master2-identity:/out/master2
      - secure-agent1-identity:/out/agent1
      - secure-agent2-identity:/out/agent2
      - secure-admin-identity:/out/admin
    depends_on:
      image: {condition: service_completed_successfully}

  secure-zk:
    <<: [*zookeeper, *secure]
    environment:
      # The plaintext port is on loopback, for the health check.
      ZOO_SERVERS: server.1=localhost:2888:3888;127.0.0.1:2181
      ZOO_ADMINSERVER_ENABLED: "false"
      ZOO_AUTOPURGE_PURGEINTERVAL: "24"
      ZOO_CFG_EXTRA: >-
        secureClientPort=2281
        serverCnxnFactory=org.apache.zookeeper.server.NettyServerCnxnFactory
        ssl.keyStore.location=/identity/keystore.pem
        ssl.trustStore.location=/identity/ca.pem
    volumes: ["secure-zk-identity:/identity:ro", "secure-zk-data:/data", "secure-zk-log:/datalog"]
    depends_on:
      secure-init: {condition: service_completed_successfully}

  secure-master1:
    <<: *secure-master
    hostname: secure-master1
    volumes:
      - secure-master1-identity:/etc/mesos-py/identity:ro
      - secure-policy:/etc/mesos-py/policy:ro
      - secure-master1:/var/lib/mesos-py/master
  secure-master2:
    <<: *secure-master
    hostname: secure-master2
    volumes:
      - secure-master2-identity:/etc/mesos-py/identity:ro
      - secure-policy:/etc/mesos-py/policy:ro
      - secure-master2:/var/lib/mesos-py/master
  secure-agent1:
    <<: *secure-agent
    hostname: secure-agent1
    volumes:
      - secure-agent1-identity:/etc/mesos-py/identity:ro
      - secure-policy:/etc/mesos-py/policy:ro
      - secure-agent1:/var/lib/mesos-py/agent
  secure-agent2:
    <<: *secure-agent
    hostname: secure-agent2
    volumes:
      - secure-agent2-identity:/etc/mesos-py/identity:ro
      - secure-policy:/etc/mesos-py/policy:ro
      - secure-agent2:/var/lib/mesos-py/agent

  secure-client:
    <<: [*mesos-py, *secure]
    environment:
      MESOS_PY_MASTER: zk+tls://secure-zk:2281/mesos
      MESOS_PY_IDENTITY: /etc/mesos-py/identity
    volumes: ["secure-admin-identity:/etc/mesos-py/identity:ro"]
    healthcheck: {disable: true}

networks:
  secure:

volumes:
  zk1-data:
  zk1-log:
  zk2-data:
  zk2-log:
  zk3-data:
  zk3-log:
  master1:
  master2:
  master3:
  secure-authority:
  secure-policy:
  secure-admin-identity:
  secure-zk-identity:
  secure-zk-data:
  secure-zk-log:
  secure-master1:
  secure-master1-identity:
  secure-master2:
  secure-master2-identity:
  secure-agent1:
  secure-agent1-identity:
  secure-agent2:
  secure-agent2-identity:
