# Builds an image from source: DOCKER_BUILDKIT=1 docker build --target agent|operator|consul --tag NAME .
#
#   agent, operator   only the binary and its C library: what the operator runs
#   consul            the agent with the conventions of Consul's image (docs/start/docker.md)

ARG RUST_IMAGE=rust:1.100.1-slim-bookworm
# Debian or Ubuntu, with a C library that is at least as new as the one that the agent was linked with.
ARG CONSUL_BASE=debian:13-slim
# Where `consul` gets the agent from. With the name of an existing image, nothing is compiled.
ARG AGENT_IMAGE=agent

FROM ${RUST_IMAGE} AS build
ARG PROFILE=release
# Incremental compilation and debug information would only slow down PROFILE=dev.
ENV CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_DEBUG=false
WORKDIR /src
COPY . .
# The toolchain is that of the base image. One step, because the licences are read from the downloaded crates.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/src/target,sharing=locked \
    rm rust-toolchain.toml && \
    cargo build --locked --profile "$PROFILE" -p agent -p operator --bin agent --bin operator && \
    if [ "$PROFILE" = dev ]; then output=target/debug; else output=target/$PROFILE; fi && \
    deploy/image-context "$output/agent" /image/agent && \
    deploy/image-context "$output/operator" /image/operator

# These two are deploy/*.Dockerfile with another source of the files.
FROM scratch AS operator
COPY --from=build /image/operator /
USER 65532:65532
ENTRYPOINT ["/usr/bin/operator"]

FROM scratch AS agent
COPY --from=build /image/agent /
USER 65532:65532
ENTRYPOINT ["/usr/bin/agent"]

FROM ${AGENT_IMAGE} AS agent-files

FROM ${CONSUL_BASE} AS consul
# The IDs are those of Consul's image, so that mounted files keep their owner. BusyBox has the commands that health checks
# expect of Alpine: GNU's `wget --spider` would send HEAD, which the API refuses. Its `nc` lacks -z on Debian.
RUN apt-get update && \
    apt-get install -y --no-install-recommends \
        busybox ca-certificates curl dumb-init iproute2 iptables iputils-ping jq netcat-openbsd && \
    rm -rf /var/lib/apt/lists/* && \
    groupadd --non-unique --gid 1000 consul && \
    useradd --non-unique --system --uid 100 --gid consul --home-dir /consul consul && \
    install -d -o consul -g consul /consul /consul/data /consul/config && \
    ln -s agent /usr/bin/consul && \
    mkdir /opt/busybox && busybox --install -s /opt/busybox && ln -s /opt/busybox/wget /usr/local/bin/
ENV PATH=$PATH:/opt/busybox
COPY --from=agent-files /usr/bin/agent /usr/bin/agent
COPY --from=agent-files /usr/share/doc/consulcluster /usr/share/doc/consulcluster
COPY deploy/consul-entrypoint /usr/local/bin/docker-entrypoint.sh
VOLUME /consul/data
EXPOSE 8300 8301 8301/udp 8302 8302/udp 8500 8600 8600/udp
# Script checks and health checks leave orphans, which process 1 must reap.
ENTRYPOINT ["dumb-init", "--", "docker-entrypoint.sh"]
CMD ["agent", "-dev", "-client", "0.0.0.0"]
