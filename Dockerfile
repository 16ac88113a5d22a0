# Kenger in a container: one image for members, gateways and the tools.
#
# Both base images can be replaced, and no stage needs BuildKit. The build needs a C compiler and cargo;
# the program needs a C library and nothing else.
ARG BUILD_IMAGE=docker.io/library/rust:1.95-bookworm
ARG RUNTIME_IMAGE=docker.io/library/debian:bookworm-slim

# The workspace with empty crates. It changes only with the manifests, so the compiled dependencies stay in the cache.
FROM ${BUILD_IMAGE} AS skeleton
WORKDIR /src
COPY . .
RUN find . ! -type d ! -name Cargo.toml ! -name Cargo.lock ! -path './.cargo/*' \
        ! -regex '.*/\(lib\|main\|build\|bin/[^/]*\|tests/[^/]*\)\.rs' -delete \
    && find . -path '*/src/*/*' ! -path '*/src/bin/*' -delete \
    && find . -mindepth 1 -type d -empty -delete \
    && echo '#[allow(dead_code)] fn main() {}' | tee $(find . -name '*.rs') > /dev/null

FROM ${BUILD_IMAGE} AS build
# A cargo profile: `dev` builds faster, for tests.
ARG PROFILE=release
# Fewer parallel jobs need less memory.
ARG CARGO_BUILD_JOBS=default
WORKDIR /src
COPY --from=skeleton /src .
RUN if [ -f Cargo.toml ]; then cargo build --locked --profile "${PROFILE}" --package kenger --bin kenger; fi
COPY . .
# Installing rather than building puts the programs into one place for every profile. The context of
# `cargo xtask dist` has the compiled program instead of the sources.
# COPY keeps modification times, so without `touch`, cargo would take the empty crates for up to date.
RUN if [ -f bin/kenger ]; then install -D bin/kenger /out/bin/kenger; \
    else find . -path ./target -prune -o -name '*.rs' -exec touch {} + \
        && cargo install --locked --path . --root /out --profile "${PROFILE}" --no-track --bin kenger; fi
# Root certificates for the ACME CA, HTTPS nodes and webhooks. The slim image has none.
RUN mkdir /out/certs && if [ -f /etc/ssl/certs/ca-certificates.crt ]; then cp /etc/ssl/certs/ca-certificates.crt /out/certs/; fi

FROM ${RUNTIME_IMAGE}
# A fixed number, so that the owner of a volume is the same in every version.
RUN groupadd --system --gid 10001 kenger \
    && useradd --system --uid 10001 --gid kenger --home-dir /var/lib/kenger --shell /usr/sbin/nologin kenger \
    && install --directory --owner=kenger --group=kenger --mode=0700 /var/lib/kenger /releases
# A new volume gets the owner of its mount point, so `kenger compose secrets` needs no root.
RUN install --directory --owner=kenger --group=kenger /secrets/member /secrets/gateway /secrets/demo /secrets/agent
COPY --from=build /out/bin/kenger /usr/local/bin/
COPY --from=build /out/certs/ /etc/ssl/certs/
RUN ln -s kenger /usr/local/bin/kengerctl
USER 10001:10001
WORKDIR /var/lib/kenger
VOLUME /var/lib/kenger
# Inside a container the address of the network is not known before it runs; outside, nothing is
# reachable that is not published.
ENV KENGER_LISTEN_API=0.0.0.0:5000 \
    KENGER_LISTEN_PEER=0.0.0.0:5001 \
    KENGER_DATA_DIR=/var/lib/kenger
# API, peers, gateway, gateway admin.
EXPOSE 5000 5001 18080 8081
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=30s --timeout=3s --start-period=1m --retries=2 \
    CMD ["kenger", "healthcheck", "--url", "http://127.0.0.1:5000/readyz"]
ENTRYPOINT ["kenger"]
CMD ["serve"]
