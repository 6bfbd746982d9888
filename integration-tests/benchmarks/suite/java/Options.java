import java.util.HashMap;
import java.util.Map;

/**
 * The definition of a load.
 *
 * @param rate records per second, over all producers
 * @param keys the number of distinct keys, or 0 for records without a key
 * @param transactionRecords records per transaction, or 0 for no transactions
 * @param group whether the consumers form a group; otherwise each is assigned a share of the partitions
 * @param producer client settings, from the options that begin with "producer."
 * @param consumer client settings, from the options that begin with "consumer."
 */
record Options(String topic, int producers, int consumers, int rate, int recordBytes, int keys, int transactionRecords, boolean group,
               Map<String, Object> producer, Map<String, Object> consumer) {
    Options {
        if (producers < 1 || consumers < 1 || rate < 1 || recordBytes < Long.BYTES || keys < 0 || transactionRecords < 0) {
            throw new IllegalArgumentException("a load needs a producer, a consumer, a positive rate and records of at least 8 bytes");
        }
    }

    static Options parse(String[] words, int first) {
        Map<String, String> values = new HashMap<>();
        for (int index = first; index < words.length; index++) {
            String[] pair = words[index].split("=", 2);
            if (pair.length != 2) throw new IllegalArgumentException("expected OPTION=VALUE, found " + words[index]);
            values.put(pair[0], pair[1]);
        }
        String bootstrap = take(values, "bootstrap");
        Options options = new Options(take(values, "topic"), number(values, "producers"), number(values, "consumers"),
            number(values, "rate"), number(values, "record_bytes"), number(values, "keys"), number(values, "transaction_records"),
            number(values, "group") != 0, settings(values, "producer.", bootstrap), settings(values, "consumer.", bootstrap));
        if (!values.isEmpty()) throw new IllegalArgumentException("unknown options " + values.keySet());
        return options;
    }

    private static String take(Map<String, String> values, String name) {
        String value = values.remove(name);
        if (value == null) throw new IllegalArgumentException("the option " + name + " is missing");
        return value;
    }

    private static int number(Map<String, String> values, String name) {
        return Integer.parseInt(take(values, name));
    }

    private static Map<String, Object> settings(Map<String, String> values, String prefix, String bootstrap) {
        // JMX registration slows the start of hundreds of clients, and has no effect on their requests.
        Map<String, Object> settings = new HashMap<>(Map.of("bootstrap.servers", bootstrap, "metric.reporters", ""));
        for (String name : Map.copyOf(values).keySet()) {
            if (name.startsWith(prefix)) settings.put(name.substring(prefix.length()), values.remove(name));
        }
        return settings;
    }
}
