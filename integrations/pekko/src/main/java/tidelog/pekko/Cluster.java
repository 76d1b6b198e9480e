package tidelog.pekko;

import static java.util.concurrent.TimeUnit.MILLISECONDS;

import com.google.protobuf.Any;
import com.google.protobuf.InvalidProtocolBufferException;
import com.typesafe.config.Config;

import io.grpc.CallOptions;
import io.grpc.ConnectivityState;
import io.grpc.Deadline;
import io.grpc.ManagedChannel;
import io.grpc.MethodDescriptor;
import io.grpc.Status;
import io.grpc.protobuf.StatusProto;
import io.grpc.stub.ClientCalls;
import io.grpc.stub.StreamObserver;

import tidelog.v1.Common;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executors;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.ScheduledExecutorService;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Function;

/**
 * Sends calls to any broker, and retries them by the rules in common.proto.
 *
 * <p>One thread of its own starts every attempt and owns the channels. Responses are handled on
 * gRPC's threads. No method blocks its caller.
 */
final class Cluster implements AutoCloseable {
    private static final long MAX_TIMEOUT_MS = 30_000;

    /** A call's deadline exceeds the broker's timeout, so that the broker can report the cause. */
    private static final long DEADLINE_MARGIN_MS = 1_000;

    private static final int MAX_INTERNAL_ERRORS = 3;

    private final List<String> bootstrap;
    private final int requestTimeoutMs;
    private final long retryTimeoutMs;
    private final ChannelFactory factory;
    private final ScheduledExecutorService thread;
    private final Map<String, ManagedChannel> channels = new HashMap<>();

    /** The index of the bootstrap broker that new calls try first. */
    private volatile int preferred;

    private volatile boolean closed;

    Cluster(Config config) {
        bootstrap = List.of(config.getString("bootstrap").strip().split("\\s*,\\s*", -1));
        for (String address : bootstrap) {
            if (!address.matches(".+:\\d+")) {
                throw new IllegalArgumentException(
                        "\"" + address + "\" in tidelog.bootstrap is not HOST:PORT");
            }
        }
        retryTimeoutMs = timeoutMs(config, "retry-timeout");
        requestTimeoutMs = timeoutMs(config, "request-timeout");
        factory = new ChannelFactory(config);
        thread = Executors.newSingleThreadScheduledExecutor(Cluster::newThread);
    }

    /** Returns the value for the `timeout_ms` field of requests. */
    int requestTimeoutMs() {
        return requestTimeoutMs;
    }

    /** Sends the request, which must be safe to repeat, until it succeeds or cannot be retried. */
    <Q, R> CompletableFuture<R> call(MethodDescriptor<Q, R> method, Q request) {
        return call(method, request, response -> null);
    }

    /** The same for a response that can hold an error. `errorIn` returns that error, or null. */
    <Q, R> CompletableFuture<R> call(
            MethodDescriptor<Q, R> method, Q request, Function<R, Common.Error> errorIn) {
        var call = new Call<>(method, request, errorIn);
        call.schedule(0);
        return call.result;
    }

    /** Closes the channels, and fails the calls in progress. */
    @Override
    public void close() {
        closed = true;
        thread.execute(() -> channels.values().forEach(ManagedChannel::shutdownNow));
        thread.shutdown();
    }

    /** One call with its retries. At most one attempt is in progress at a time. */
    private final class Call<Q, R> implements StreamObserver<R> {
        private final MethodDescriptor<Q, R> method;
        private final Q request;
        private final Function<R, Common.Error> errorIn;
        private final CompletableFuture<R> result = new CompletableFuture<>();
        private final Deadline giveUp = Deadline.after(retryTimeoutMs, MILLISECONDS);
        private int broker = preferred;
        private String address = bootstrap.get(broker);
        private int leaderEpoch = Integer.MIN_VALUE;
        private int internalErrors;
        private long backoffMs = 20;
        private R response;

        Call(MethodDescriptor<Q, R> method, Q request, Function<R, Common.Error> errorIn) {
            this.method = method;
            this.request = request;
            this.errorIn = errorIn;
        }

        void schedule(long delayMs) {
            try {
                thread.schedule(this::attempt, delayMs, MILLISECONDS);
            } catch (RejectedExecutionException stopped) {
                failAsClosed();
            }
        }

        private void attempt() {
            if (closed) {
                failAsClosed();
                return;
            }
            try {
                ManagedChannel channel = channels.computeIfAbsent(address, factory::open);
                // After a long outage, gRPC would wait up to two minutes before it reconnects.
                if (channel.getState(false) == ConnectivityState.TRANSIENT_FAILURE) {
                    channel.resetConnectBackoff();
                }
                var deadline = Deadline.after(requestTimeoutMs + DEADLINE_MARGIN_MS, MILLISECONDS);
                var options = CallOptions.DEFAULT.withDeadline(deadline.minimum(giveUp));
                ClientCalls.asyncUnaryCall(channel.newCall(method, options), request, this);
            } catch (RuntimeException failure) {
                result.completeExceptionally(failure);
            }
        }

        @Override
        public void onNext(R value) {
            response = value;
        }

        @Override
        public void onCompleted() {
            try {
                Common.Error error = errorIn.apply(response);
                if (error == null) {
                    result.complete(response);
                } else {
                    onBrokerError(error);
                }
            } catch (RuntimeException malformed) {
                result.completeExceptionally(malformed);
            }
        }

        @Override
        public void onError(Throwable failure) {
            Common.Error error = errorInStatus(failure);
            if (error != null) {
                onBrokerError(error);
            } else if (isRetriable(Status.fromThrowable(failure))) {
                retry(failure, Common.Error.getDefaultInstance());
            } else {
                fail("failed", failure);
            }
        }

        private void onBrokerError(Common.Error error) {
            if (error.getRetriable()) {
                retry(new TidelogException(error), error);
            } else {
                result.completeExceptionally(new TidelogException(error));
            }
        }

        private boolean isRetriable(Status status) {
            return switch (status.getCode()) {
                case UNAVAILABLE, DEADLINE_EXCEEDED, CANCELLED -> true;
                case INTERNAL, UNKNOWN -> ++internalErrors < MAX_INTERNAL_ERRORS;
                default -> false;
            };
        }

        private void retry(Throwable failure, Common.Error advice) {
            // Advance even if this call gives up, so that the next call avoids the failed broker.
            if (address.equals(bootstrap.get(broker))) {
                broker = (broker + 1) % bootstrap.size();
                preferred = broker;
            }
            long delayMs = Integer.toUnsignedLong(advice.getRetryAfterMs());
            if (delayMs == 0) {
                delayMs = ThreadLocalRandom.current().nextLong(backoffMs / 2, backoffMs);
                backoffMs = Math.min(2 * backoffMs, 1_000);
            }
            if (delayMs >= giveUp.timeRemaining(MILLISECONDS)) {
                fail("did not succeed within " + retryTimeoutMs + " ms", failure);
                return;
            }

            Common.LeaderHint hint = advice.getLeader();
            if (!hint.getAddress().isEmpty() && hint.getLeaderEpoch() >= leaderEpoch) {
                leaderEpoch = hint.getLeaderEpoch();
                address = hint.getAddress();
            } else {
                address = bootstrap.get(broker);
            }
            schedule(delayMs);
        }

        private void fail(String outcome, Throwable cause) {
            String message =
                    "%s %s; the last broker tried was %s"
                            .formatted(method.getBareMethodName(), outcome, address);
            result.completeExceptionally(new TidelogException(message, cause));
        }

        private void failAsClosed() {
            result.completeExceptionally(new TidelogException("the plugin has stopped", null));
        }
    }

    /** Returns the broker's error, or null if the status comes from gRPC or the network. */
    private static Common.Error errorInStatus(Throwable failure) {
        try {
            com.google.rpc.Status status = StatusProto.fromThrowable(failure);
            for (Any detail : status == null ? List.<Any>of() : status.getDetailsList()) {
                if (detail.is(Common.Error.class)) {
                    return detail.unpack(Common.Error.class);
                }
            }
            return null;
        } catch (InvalidProtocolBufferException | IllegalArgumentException malformed) {
            return null;
        }
    }

    private static int timeoutMs(Config config, String name) {
        long ms = config.getDuration(name, MILLISECONDS);
        if (ms < 1 || ms > MAX_TIMEOUT_MS) {
            throw new IllegalArgumentException(
                    "tidelog." + name + " is " + ms + " ms, but must be between 1 ms and 30 s");
        }
        return (int) ms;
    }

    private static Thread newThread(Runnable task) {
        var thread = new Thread(task, "tidelog-pekko");
        thread.setDaemon(true);
        return thread;
    }
}
