FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends \
    curl etcd-client etcd-server patroni postgresql python3-etcd \
    && rm -rf /var/lib/apt/lists
