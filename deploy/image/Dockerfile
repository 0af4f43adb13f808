# syntax=docker/dockerfile:1
# The image of all components, of the sidecar, and of the init container that captures a pod's traffic.
#   docker build -f deploy/image/Dockerfile -t localhost/isthmus:0.1.0 .          # in the root of the repository
# It contains the program, the three tools for traffic capture, their libraries and the public root certificates, but no shell.

FROM docker.io/library/rust:1.95-slim-bookworm AS build
RUN apt-get update \
    && apt-get install -y --no-install-recommends binutils ca-certificates iproute2 iptables nftables \
    && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --release --locked -p isthmus \
    && strip -o /usr/local/bin/isthmus target/release/isthmus
# nft installs the rules, or legacy iptables if the kernel has no nf_tables. ip sets the routes for transparent proxying.
RUN deploy/image/collect /image /usr/local/bin/isthmus /usr/sbin/nft /usr/bin/ip:/usr/sbin/ip /usr/sbin/xtables-legacy-multi \
        '/usr/sbin/iptables-restore->xtables-legacy-multi' '/usr/sbin/ip6tables-restore->xtables-legacy-multi' \
        '/usr/sbin/iptables-save->xtables-legacy-multi' '/usr/sbin/ip6tables-save->xtables-legacy-multi' \
        /usr/lib/"$(uname -m)"-linux-gnu/xtables/*.so /etc/ssl/certs/ca-certificates.crt

FROM scratch
ARG VERSION=0.1.0
ARG REVISION=""
LABEL org.opencontainers.image.title="isthmus" \
      org.opencontainers.image.description="A service mesh across clusters that share no private keys." \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${REVISION}"
COPY --from=build /image/ /
# The lock file of iptables, on a path that is writable even with a read-only root.
ENV PATH=/usr/local/bin:/usr/sbin XTABLES_LOCKFILE=/dev/shm/xtables.lock
# Keeps the unused receive buffers of tunnels out of memory (docs/architecture/gateways.md).
ENV MIMALLOC_ARENA_MAX_OBJECT_SIZE=4MiB
# Numeric, so that the kubelet can verify that it is not root. Only the capture container runs as another user.
USER 1337:1337
ENTRYPOINT ["/usr/local/bin/isthmus"]
