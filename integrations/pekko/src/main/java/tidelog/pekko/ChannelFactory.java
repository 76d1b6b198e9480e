package tidelog.pekko;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.typesafe.config.Config;

import io.grpc.ChannelCredentials;
import io.grpc.Grpc;
import io.grpc.InsecureChannelCredentials;
import io.grpc.ManagedChannel;
import io.grpc.Metadata;
import io.grpc.TlsChannelCredentials;
import io.grpc.stub.MetadataUtils;

import java.io.File;
import java.io.IOException;
import java.util.Base64;
import java.util.concurrent.TimeUnit;

/** Opens gRPC channels with the configured TLS settings and credentials. */
final class ChannelFactory {
    /** Brokers send up to 17 MiB, while gRPC accepts only 4 MiB by default. */
    private static final int MAX_MESSAGE_BYTES = 17 << 20;

    private final String caFile;
    private final String certificateFile;
    private final String keyFile;
    private final boolean tls;
    private final Metadata headers = new Metadata();

    ChannelFactory(Config config) {
        caFile = config.getString("tls.ca-file");
        certificateFile = config.getString("tls.certificate-file");
        keyFile = config.getString("tls.key-file");
        tls = config.getBoolean("tls.enabled") || !caFile.isEmpty() || !keyFile.isEmpty();
        if (certificateFile.isEmpty() != keyFile.isEmpty()) {
            throw new IllegalArgumentException(
                    "set both tidelog.tls.certificate-file and tidelog.tls.key-file, or neither");
        }

        String authorization = authorization(config.getConfig("credentials"));
        if (!authorization.isEmpty()) {
            if (!tls) {
                throw new IllegalArgumentException(
                        "credentials need TLS: set tidelog.tls.ca-file or tidelog.tls.enabled");
            }
            headers.put(
                    Metadata.Key.of("authorization", Metadata.ASCII_STRING_MARSHALLER),
                    authorization);
        }
    }

    /** Opens a channel. This reads files, so it must not run on a Pekko dispatcher. */
    ManagedChannel open(String address) {
        return Grpc.newChannelBuilder(address, transport())
                .intercept(MetadataUtils.newAttachHeadersInterceptor(headers))
                .maxInboundMessageSize(MAX_MESSAGE_BYTES)
                // A frozen broker does not close its connections.
                .keepAliveTime(10, TimeUnit.SECONDS)
                .keepAliveTimeout(10, TimeUnit.SECONDS)
                .build();
    }

    private ChannelCredentials transport() {
        if (!tls) {
            return InsecureChannelCredentials.create();
        }
        var builder = TlsChannelCredentials.newBuilder();
        try {
            if (!caFile.isEmpty()) {
                builder.trustManager(new File(caFile));
            }
            if (!keyFile.isEmpty()) {
                builder.keyManager(new File(certificateFile), new File(keyFile));
            }
        } catch (IOException failure) {
            throw new TidelogException("cannot read a file named in tidelog.tls", failure);
        }
        return builder.build();
    }

    private static String authorization(Config credentials) {
        String token = credentials.getString("token").strip();
        String user = credentials.getString("user");
        if (user.isEmpty()) {
            return token.isEmpty() ? "" : "Bearer " + token;
        }
        if (!token.isEmpty()) {
            throw new IllegalArgumentException(
                    "set either tidelog.credentials.token or tidelog.credentials.user, not both");
        }
        String login = user + ":" + credentials.getString("password");
        return "Basic " + Base64.getEncoder().encodeToString(login.getBytes(UTF_8));
    }
}
