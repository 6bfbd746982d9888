import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.HashMap;
import java.util.Map;

/**
 * An open-loop load generator on the Java client. It reads one command per line and responds with one line of JSON.
 *
 * <pre>
 * open NAME OPTION=VALUE...   connect the clients of a load (see {@link Options}) and start its schedule
 * mark NAME                   end the current phase and begin the next; the first mark ends the unmeasured lead-in
 * await NAME                  wait until the records that are due now are acknowledged and consumed
 * finish NAME                 stop the schedule, verify every record, and report the phases between the marks
 * close NAME                  close the clients
 * </pre>
 *
 * A command that fails responds with {"error": "..."}. The program exits when its input ends.
 */
final class Generator {
    private final Map<String, Load> loads = new HashMap<>();

    public static void main(String[] arguments) throws IOException {
        Generator generator = new Generator();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            try {
                System.out.println(generator.execute(line.split(" ")));
            } catch (InterruptedException | RuntimeException error) {
                error.printStackTrace();
                System.out.println("{\"error\":\"" + describe(error).replaceAll("[\"\\\\\\p{Cntrl}]", " ") + "\"}");
            }
        }
        Runtime.getRuntime().halt(0);
    }

    private String execute(String[] words) throws InterruptedException {
        if (words.length < 2) throw new IllegalArgumentException("expected a command and the name of a load");
        if (words[0].equals("open")) loads.put(words[1], new Load(Options.parse(words, 2)));
        Load load = loads.get(words[1]);
        if (load == null) throw new IllegalArgumentException("no load is named " + words[1]);
        switch (words[0]) {
            case "open" -> load.open();
            case "mark" -> load.mark();
            case "await" -> load.awaitDelivery();
            case "finish" -> {
                return load.finish();
            }
            case "close" -> loads.remove(words[1]).close();
            default -> throw new IllegalArgumentException("unknown command " + words[0]);
        }
        return "{}";
    }

    private static String describe(Throwable error) {
        String message = error.getMessage() == null ? error.toString() : error.getMessage();
        return error.getCause() == null ? message : message + ": " + describe(error.getCause());
    }
}
