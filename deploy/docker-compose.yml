# A cluster that survives the loss of a master and of a ZooKeeper server, on one machine:
#
#   docker-compose up -d --build --scale agent=3
#   docker-compose run --rm client agents
#   docker-compose run --rm client run -n 3 hostname
#   docker-compose down                         # --volumes: and forget everything
#
# For Compose v2 (`docker compose`) and for docker-compose from 1.29 on.  What can be set in the environment
# or in a file `.env`: MESOS_PY_IMAGE, BASE, ZOOKEEPER_IMAGE, AGENT_RESOURCES.  More in docs/operations/install.md.

x-zookeeper: &zookeeper
  image: ${ZOOKEEPER_IMAGE:-zookeeper:3.9}
  restart: unless-stopped
  # "Mode" is in the answer of a server that is part of a quorum.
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
  # A master waits for ZooKeeper by itself, too: `--no-deps` starts one while a server is away.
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
    # Tasks run as users of their own; only root can arrange that.
    user: root
    restart: unless-stopped
    # Longer than --executor-shutdown-grace-period.
    stop_grace_period: 30s
    environment:
      MESOS_PY_AGENT_MASTER: zk://zk1:2181,zk2:2181,zk3:2181/mesos
      # Each agent would take the whole machine for its own.
      MESOS_PY_AGENT_RESOURCES: ${AGENT_RESOURCES:-cpus:2;mem:2048;disk:10240}
      # Tasks are processes in the container of their agent: they end with it, so they are told to.
      MESOS_PY_AGENT_TASKS_ON_EXIT: end
    # One of its own for each agent: two may not share a work directory.
    volumes: ["/var/lib/mesos-py/agent"]
    depends_on:
      master1: {condition: service_healthy}
      master2: {condition: service_healthy}
      master3: {condition: service_healthy}

  # Not started with the rest: `docker-compose run --rm client ...` is `mesos-py ...` in the cluster.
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
