import java.time.Instant;
import java.util.Objects;
import java.util.concurrent.Callable;

/** Assertions. */
final class Check {
    private static final int TIMEOUT_SECONDS = 60;

    interface Action {
        void run() throws Exception;
    }

    private Check() {}

    /** Makes an uncaught exception in any thread end the process with exit code 1. */
    static void exitOnFailure() {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
    }

    static void equal(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", but got " + actual);
        }
    }

    /** Expects an exception of this type, possibly as the cause of another, and returns it. */
    static <E extends Exception> E fails(Class<E> type, Action action) {
        try {
            action.run();
        } catch (Exception error) {
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                if (type.isInstance(cause)) {
                    return type.cast(cause);
                }
            }
            throw new AssertionError("expected " + type.getSimpleName(), error);
        }
        throw new AssertionError("expected " + type.getSimpleName() + ", but the call succeeded");
    }

    static void eventually(String what, Callable<Boolean> condition) throws Exception {
        Instant deadline = Instant.now().plusSeconds(TIMEOUT_SECONDS);
        while (!condition.call()) {
            if (Instant.now().isAfter(deadline)) {
                throw new AssertionError("timed out waiting for " + what);
            }
            Thread.sleep(10);
        }
    }
}
