package tidelog.pekko;

import scala.concurrent.Future;
import scala.jdk.javaapi.FutureConverters;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;

/** Converts Java's futures, which wrap failures, to the Scala futures that Pekko expects. */
final class Futures {
    private Futures() {}

    static <T> Future<T> toScala(CompletableFuture<T> future) {
        var unwrapped = new CompletableFuture<T>();
        future.whenComplete((value, failure) -> {
            if (failure == null) {
                unwrapped.complete(value);
            } else {
                unwrapped.completeExceptionally(unwrap(failure));
            }
        });
        return FutureConverters.asScala(unwrapped);
    }

    static Throwable unwrap(Throwable failure) {
        return failure instanceof CompletionException ? failure.getCause() : failure;
    }
}
