import java.util.Arrays;

/** A payment. Its record has the card as its key, and {@code ID CARD TIME_MS} as its value. */
record Payment(String id, String card, long timeMs) {
    private static final int PAYMENTS_MAX = 3;
    private static final long WINDOW_MS = 60_000;

    static Payment parse(String value) {
        String[] fields = value.split(" ");
        return new Payment(fields[0], fields[1], Long.parseLong(fields[2]));
    }

    /**
     * The fraud rule: more than 3 payments with one card within 60 s.
     *
     * @param history the card's history before this payment, or null if it has none
     */
    boolean isSuspicious(String history) {
        String[] times = times(history);
        return times.length == PAYMENTS_MAX && timeMs - Long.parseLong(times[0]) < WINDOW_MS;
    }

    /** Returns the card's history after this payment: the times of its last 3 payments. */
    String addTo(String history) {
        String[] times = times(history == null ? "" + timeMs : history + " " + timeMs);
        int first = Math.max(0, times.length - PAYMENTS_MAX);
        return String.join(" ", Arrays.copyOfRange(times, first, times.length));
    }

    private static String[] times(String history) {
        return history == null ? new String[0] : history.split(" ");
    }
}
