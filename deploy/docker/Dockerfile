# The image for the broker and the command-line tool. `build-image` prepares the build context:
# root.tar holds the binary, its shared libraries, the public CAs, the user and /var/lib/tidelog.
FROM scratch

# ADD unpacks the archive and keeps its owners and modes, which COPY would not.
ADD root.tar /

ARG VERSION
ARG COMMIT
LABEL org.opencontainers.image.title="tidelog" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="${VERSION}" \
      org.opencontainers.image.revision="${COMMIT}"

# A numeric id lets Kubernetes verify that the user is not root.
USER 10001:10001

# The broker listens on all interfaces, so the caller must set TIDELOG_LISTENER_CLIENT_ADVERTISED
# and TIDELOG_LISTENER_HTTP_ADVERTISED. The Kafka listener is off until the caller sets
# TIDELOG_LISTENER_KAFKA_BIND: a wildcard default would stop every broker that lacks
# TIDELOG_LISTENER_KAFKA_ADVERTISED from starting. The AMQP, SQS, console and registry listeners are
# off too, until the caller sets their addresses.
#
# The image holds no certificates of its own. The caller mounts them and passes secure.env. Without
# that, the broker warns that it is open to anyone, and refuses to start one of those five listeners
# beyond loopback unless TIDELOG_SECURITY_INSECURE is true.
ENV TIDELOG_DATA_DIR=/var/lib/tidelog \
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
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
    CMD ["/usr/bin/tidelog", "cluster", "info", "--timeout", "3s"]
