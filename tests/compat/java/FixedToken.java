import org.apache.kafka.common.security.auth.AuthenticateCallbackHandler;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerToken;
import org.apache.kafka.common.security.oauthbearer.OAuthBearerTokenCallback;

import java.util.List;
import java.util.Map;
import java.util.Set;

import javax.security.auth.callback.Callback;
import javax.security.auth.callback.UnsupportedCallbackException;
import javax.security.auth.login.AppConfigurationEntry;

/** Sends the JAAS option {@code token} with OAUTHBEARER. Kafka's own handlers send only JWTs. */
public final class FixedToken implements AuthenticateCallbackHandler {
    private record Token(
            String value,
            Set<String> scope,
            long lifetimeMs,
            String principalName,
            Long startTimeMs)
            implements OAuthBearerToken {}

    private String token;

    @Override
    public void configure(
            Map<String, ?> configs, String mechanism, List<AppConfigurationEntry> entries) {
        token = (String) entries.get(0).getOptions().get("token");
    }

    @Override
    public void handle(Callback[] callbacks) throws UnsupportedCallbackException {
        for (Callback callback : callbacks) {
            if (!(callback instanceof OAuthBearerTokenCallback request)) {
                throw new UnsupportedCallbackException(callback);
            }
            long now = System.currentTimeMillis();
            request.token(new Token(token, Set.of(), now + 3_600_000, "unused", now));
        }
    }

    @Override
    public void close() {}
}
