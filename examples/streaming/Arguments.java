import java.util.HashMap;
import java.util.Map;

/** The command line of every example: {@code BOOTSTRAP INPUT OUTPUT [NAME=VALUE...]}. */
record Arguments(String bootstrap, String input, String output, Map<String, String> settings) {
    static Arguments parse(String[] args) {
        if (args.length < 3) {
            throw new IllegalArgumentException("expected BOOTSTRAP INPUT OUTPUT [NAME=VALUE...]");
        }
        var settings = new HashMap<String, String>();
        for (int index = 3; index < args.length; index++) {
            String[] parts = args[index].split("=", 2);
            if (parts.length < 2) {
                throw new IllegalArgumentException("expected NAME=VALUE, but got " + args[index]);
            }
            settings.put(parts[0], parts[1]);
        }
        return new Arguments(args[0], args[1], args[2], settings);
    }
}
