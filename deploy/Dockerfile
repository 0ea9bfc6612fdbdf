# One image for the master, the agent and the CLI:
#
#   docker build -f deploy/Dockerfile -t mesos-py .
#   docker run ... mesos-py master --zk zk://zk1,zk2,zk3/mesos
#
# The base image (`--build-arg BASE=...`) needs glibc and Python 3.14 or later as `python3`. If
# deploy/wheels exists, packages are installed only from there, which allows offline builds:
#
#   pip wheel --constraint constraints.txt --wheel-dir deploy/wheels '.[docker]'
#
# For `--image-providers docker`, the base image also needs runc, skopeo, umoci and tini.
ARG BASE=python:3.14-slim
# For a compiled master, name an image with the same Python and a C compiler, such as python:3.14.
ARG BUILD_BASE=${BASE}

FROM ${BUILD_BASE} AS build
ARG EXTRAS=docker
WORKDIR /src
COPY . .
RUN python3 -m venv /opt/mesos-py \
    && pip="/opt/mesos-py/bin/python -m pip --disable-pip-version-check --no-cache-dir" \
    && if [ -d deploy/wheels ]; then \
        $pip install --no-index --find-links deploy/wheels "mesos-py[$EXTRAS]"; \
    else \
        $pip install --constraint constraints.txt ".[$EXTRAS]"; \
    fi

FROM ${BASE}
# A new named volume inherits this directory's owner, which lets the master write to it.
RUN echo 'mesos-py:x:10001:10001:mesos-py:/var/lib/mesos-py:/usr/sbin/nologin' >>/etc/passwd \
    && echo 'mesos-py:x:10001:' >>/etc/group \
    && mkdir -p /var/lib/mesos-py/master /var/lib/mesos-py/agent \
    && chown 10001:10001 /var/lib/mesos-py /var/lib/mesos-py/master
COPY --from=build /opt/mesos-py /opt/mesos-py
COPY deploy/entrypoint.sh /usr/local/bin/mesos-py-entrypoint

ENV PATH=/opt/mesos-py/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    PYTHONUNBUFFERED=1 \
    MESOS_PY_MASTER_IP=0.0.0.0 \
    MESOS_PY_MASTER_WORK_DIR=/var/lib/mesos-py/master \
    MESOS_PY_MASTER_METRICS_PORT=5052 \
    MESOS_PY_AGENT_IP=0.0.0.0 \
    MESOS_PY_AGENT_WORK_DIR=/var/lib/mesos-py/agent \
    MESOS_PY_AGENT_HTTP_PORT=5052

# Master HTTP, master gRPC, agent gRPC, and metrics (on an agent, also the HTTP API and sandboxes).
EXPOSE 5050 5060 5061 5052
# Run agents with `docker run --user root` so that they can start tasks as other users.
USER 10001:10001
STOPSIGNAL SIGTERM
# The daemon's main event loop serves /metrics, so this check detects a hung daemon. Docker's timeout
# includes the start of the check's own interpreter, which takes many seconds on a busy machine. The
# first success ends the start period, so a long one delays nothing.
HEALTHCHECK --interval=5s --timeout=60s --start-period=300s --retries=3 \
    CMD ["python3", "-c", "from urllib.request import urlopen; urlopen('http://127.0.0.1:5052/metrics', timeout=20)"]
ENTRYPOINT ["mesos-py-entrypoint"]
CMD ["--help"]
