# A single-machine cluster that tolerates the loss of one master and one ZooKeeper server:
#
#   docker-compose up -d --build --scale agent=3
#   docker-compose run --rm client agents
#   docker-compose run --rm client run -n 3 hostname
#   docker-compose down                         # add --volumes to delete all state
#
# Requires Compose v2 (`docker compose`) or docker-compose 1.29 or later. Set MESOS_PY_IMAGE, BASE,
# ZOOKEEPER_IMAGE and AGENT_RESOURCES in the environment or `.env`. See docs/operations/install.md.

x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.9}
  restart: unless-stopped
  # A server reports "Mode" only while it is part of a quorum.
  healthcheck:
    test: ["CMD-SHELL", "echo srvr | nc -w 2 127.0.0.1 2181 | grep -q '^Mode: '"]
    interval: 5s
    timeout: 5s
    retries: 6
    start_period: 60s

x-zookeeper-environment: &zookeeper-environment
  ZOO_SERVERS: server.1=zk1:2888:3888;2181 server.2=zk2:2888:3888;2181 server.3=zk3:2888:3888;2181
  # Old snapshots are removed once a day.
  ZOO_AUTOPURGE_PURGEINTERVAL: "24"

x-mesos-py: &mesos-py
  image: ${MESOS_PY_IMAGE:-mesos-py}
  build:
    context: ..
    dockerfile: deploy/Dockerfile
    args:
      BASE: ${BASE:-python:3.11-slim}

x-master: &master
  <<: *mesos-py
  command: ["master"]
  restart: unless-stopped
  stop_grace_period: 20s
  environment:
    MESOS_PY_MASTER_ZK: zk://zk1,zk2,zk3/mesos
  # Masters also wait for ZooKeeper themselves; use `--no-deps` to start one while a server is down.
  depends_on:
    zk1: {condition: service_healthy}
    zk2: {condition: service_healthy}
    zk3: {condition: service_healthy}

services:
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
