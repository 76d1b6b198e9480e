package tidelog.pekko;

import tidelog.v1.Common;

/** A broker refused a call, or no broker answered. A failed write may have taken effect. */
public final class TidelogException extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final Common.Error error;

    TidelogException(Common.Error error) {
        super(error.getName() + ": " + error.getMessage());
        this.error = error;
    }

    TidelogException(String message, Throwable cause) {
        super(message, cause);
        this.error = cause instanceof TidelogException inner ? inner.error : null;
    }

    /** Returns the broker's error, such as CONDITION_FAILED, or null if no broker sent one. */
    public Common.Error error() {
        return error;
    }
}
