# The image for the broker and the command-line tool. Build it from the root of a checkout:
#
#   docker build -f deploy/docker/Dockerfile -t tidelog .
#
# `build-image` and deploy/release/build start from a binary, and use only the last stage.

# Follows the version in Cargo.toml, which deploy/release/build verifies.
ARG VERSION=0.3.0
# The build context has no git repository.
ARG COMMIT=unknown

FROM docker.io/library/rust:1.100.1-slim-bookworm AS build

# The image gets this stage's libraries and CAs, so they need their security updates.
RUN apt-get update \
    && apt-get upgrade --yes \
    && apt-get install --yes --no-install-recommends python3

WORKDIR /src
COPY . .

# `dist` gives a faster binary, and takes much longer to build.
ARG PROFILE=release
ARG COMMIT
# Cargo compares file times, so without `touch` it could reuse the cached crates of another checkout.
RUN --mount=type=cache,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,target=/src/target,sharing=locked \
    find crates -type f -exec touch {} + \
    && TIDELOG_COMMIT="$COMMIT" cargo build --locked --profile "$PROFILE" \
    && python3 deploy/release/notices.py /notices \
    && deploy/docker/build-image --binary "target/$PROFILE/tidelog" --notices /notices --root /image

FROM scratch

# The binary, its shared libraries, the public CAs, the licenses, the user and /var/lib/tidelog.
COPY --from=build /image/ /

ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.title="tidelog" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${COMMIT}"

# A numeric id lets Kubernetes verify that the user is not root. Any other id works too.
USER 10001:10001

# The broker listens on all interfaces, so the caller must set TIDELOG_LISTENER_CLIENT_ADVERTISED
# and TIDELOG_LISTENER_HTTP_ADVERTISED. The Kafka listener is off until the caller sets
# TIDELOG_LISTENER_KAFKA_BIND: a wildcard default would stop every broker that lacks
# TIDELOG_LISTENER_KAFKA_ADVERTISED from starting. The AMQP, SQS, console and registry listeners are
# off too, until the caller sets their addresses.
#
# The image holds no certificates of its own. The caller mounts them and passes secure.env. Without
# that, the broker refuses to start unless TIDELOG_SECURITY_INSECURE is true.
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin \
    TIDELOG_DATA_DIR=/var/lib/tidelog \
    TIDELOG_LISTENER_CLIENT_BIND=0.0.0.0:7071 \
    TIDELOG_LISTENER_INTERNAL_BIND=0.0.0.0:7171 \
    TIDELOG_LISTENER_HTTP_BIND=0.0.0.0:8071

# The client, internal, HTTP, Kafka, AMQP, SQS, console and registry listeners.
EXPOSE 7071 7171 8071 9092 5672 9324 8080 8081
VOLUME /var/lib/tidelog

# The broker takes up to 10 s (--stop-timeout) to transfer its leaderships. Give `docker stop` a
# longer timeout.
STOPSIGNAL SIGTERM

ENTRYPOINT ["/usr/bin/tidelog"]
CMD ["server"]

# Queries only this broker, at TIDELOG_BOOTSTRAP or 127.0.0.1:7071, so that one dead broker does not
# make the other containers unhealthy. With TLS, it uses the client certificate from secure.env.
#
# The first check runs after one interval, which delays services that wait for a healthy broker.
# --start-interval would avoid that, but needs Docker Engine 25.
HEALTHCHECK --interval=2s --timeout=5s --start-period=60s --retries=15 \
    CMD ["/usr/bin/tidelog", "cluster", "info", "--timeout", "3s"]
