package tidelog.pekko;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import static tidelog.pekko.Node.environment;
import static tidelog.pekko.Node.events;

import com.typesafe.config.ConfigFactory;

import io.grpc.Server;
import io.grpc.Status;
import io.grpc.netty.shaded.io.grpc.netty.NettyServerBuilder;
import io.grpc.stub.StreamObserver;

import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

import tidelog.v1.Key;
import tidelog.v1.KeyServiceGrpc;

import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/** Failover, retries, TLS and credentials. */
@Timeout(120)
final class ConnectionTest {
    private static final InetSocketAddress ANY_PORT = new InetSocketAddress("127.0.0.1", 0);
    private static final String BROKERS = environment("TEST_BOOTSTRAP");
    private static final Path ADMIN = Path.of(environment("TEST_ADMIN_DIR"));

    @Test
    void aDeadFirstBrokerIsSkipped() throws Throwable {
        // A bound socket that does not listen refuses connections.
        try (var dead = new Socket()) {
            dead.bind(ANY_PORT);
            roundTrip("dead", Map.of("bootstrap", address(dead.getLocalPort()) + "," + BROKERS));
        }
    }

    @Test
    void aFrozenFirstBrokerIsSkipped() throws Throwable {
        try (var frozen = new ServerSocket()) {
            frozen.bind(ANY_PORT);
            String bootstrap = address(frozen.getLocalPort()) + "," + BROKERS;
            roundTrip("frozen", Map.of("bootstrap", bootstrap, "request-timeout", "1s"));
        }
    }

    @Test
    void retriesEndAtTheTimeout() throws Throwable {
        try (var dead = new Socket()) {
            dead.bind(ANY_PORT);
            String address = address(dead.getLocalPort());
            var failure = failureOf(Map.of("bootstrap", address, "retry-timeout", "500ms"));
            assertTrue(failure.getMessage().contains("within 500 ms"), failure.getMessage());
            assertTrue(failure.getMessage().contains(address), failure.getMessage());
        }
    }

    @Test
    void aWriteWhoseResponseIsLostSucceedsOnce() throws Throwable {
        roundTrip("creates-the-topics", Map.of());
        var forwarded = new CompletableFuture<Key.KeyAppendResponse>();
        try (var cluster = new Cluster(Node.config("test").getConfig("tidelog"))) {
            Server proxy = startLossyProxy(cluster, forwarded);
            String bootstrap = address(proxy.getPort()) + "," + BROKERS;
            try (var node = new Node(Map.of("bootstrap", bootstrap, "create-topics", false))) {
                node.write(events("lost", 1, 2));
                assertTrue(forwarded.get().hasAppended());
                assertEquals(List.of(1L, 2L), node.sequenceNrs("lost"));
            } finally {
                proxy.shutdownNow();
            }
        }
    }

    @Test
    void topicCreationCanBeTurnedOff() {
        var failure = failureOf(Map.of("create-topics", false, "journal-topic.name", "missing"));
        assertEquals("UNKNOWN_TOPIC_OR_PARTITION", failure.error().getName());
    }

    @Test
    void stoppingTheActorSystemClosesTheConnections() throws Throwable {
        try (var frozen = new ServerSocket()) {
            frozen.bind(ANY_PORT);
            Socket connection;
            try (var node = new Node(Map.of("bootstrap", address(frozen.getLocalPort())))) {
                node.startWrite(events("unanswered", 1, 1));
                connection = frozen.accept();
            }
            try (connection) {
                // This returns only when the plugin closes its end.
                connection.setSoTimeout((int) Node.TIMEOUT.toMillis());
                connection.getInputStream().readAllBytes();
            }
        }
    }

    @Test
    void aTokenAuthenticates() throws Throwable {
        String token = Files.readString(ADMIN.resolve("token"));
        roundTrip("token", secure(Map.of("credentials.token", token)));
    }

    @Test
    void aPasswordAuthenticates() throws Throwable {
        roundTrip("password", login(environment("TEST_PASSWORD")));
    }

    @Test
    void aClientCertificateAuthenticates() throws Throwable {
        var files =
                Map.of(
                        "tls.certificate-file", ADMIN.resolve("client.pem").toString(),
                        "tls.key-file", ADMIN.resolve("client.key").toString());
        roundTrip("certificate", secure(files));
    }

    @Test
    void aWrongPasswordIsRefused() {
        assertEquals("UNAUTHENTICATED", failureOf(login("wrong")).error().getName());
    }

    @Test
    void invalidSettingsAreNamed() {
        Map.of(
                        "bootstrap = broker", "is not HOST:PORT",
                        "retry-timeout = 31s", "tidelog.retry-timeout is 31000 ms",
                        "credentials.token = t", "credentials need TLS",
                        "credentials { token = t, user = u }", "not both",
                        "tls.certificate-file = client.pem", "tidelog.tls.key-file")
                .forEach(ConnectionTest::assertInvalid);
    }

    private static void assertInvalid(String setting, String expected) {
        var config =
                ConfigFactory.parseString(setting)
                        .withFallback(Node.config("test").getConfig("tidelog"));
        var failure = assertThrows(IllegalArgumentException.class, () -> new Cluster(config));
        assertTrue(failure.getMessage().contains(expected), failure.getMessage());
    }

    /** Starts a server that forwards an append to the cluster, and then reports a failure. */
    private static Server startLossyProxy(
            Cluster cluster, CompletableFuture<Key.KeyAppendResponse> forwarded) throws Exception {
        var service =
                new KeyServiceGrpc.KeyServiceImplBase() {
                    @Override
                    public void append(
                            Key.KeyAppendRequest request,
                            StreamObserver<Key.KeyAppendResponse> response) {
                        forwarded.complete(
                                cluster.call(KeyServiceGrpc.getAppendMethod(), request).join());
                        response.onError(Status.UNAVAILABLE.asException());
                    }
                };
        return NettyServerBuilder.forAddress(ANY_PORT).addService(service).build().start();
    }

    private static void roundTrip(String id, Map<String, ?> settings) throws Throwable {
        try (var node = new Node(settings)) {
            node.write(events(id, 1, 1));
            node.save(id, "state", 1);
            assertEquals(List.of(1L), node.sequenceNrs(id));
            assertEquals("state", node.load(id, 1).orElseThrow().snapshot());
        }
    }

    private static TidelogException failureOf(Map<String, ?> settings) {
        try (var node = new Node(settings)) {
            return assertThrows(TidelogException.class, () -> node.write(events("failed", 1, 1)));
        }
    }

    private static Map<String, String> login(String password) {
        return secure(Map.of("credentials.user", "pekko", "credentials.password", password));
    }

    private static Map<String, String> secure(Map<String, String> credentials) {
        var settings = new HashMap<>(credentials);
        settings.put("bootstrap", environment("TEST_SECURE_BOOTSTRAP"));
        settings.put("tls.ca-file", ADMIN.resolve("ca.pem").toString());
        return settings;
    }

    private static String address(int port) {
        return "127.0.0.1:" + port;
    }
}
