import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;

/** Reads lines with a writer's and a reader's schema. Prints the verdict of Avro's checker and the writer's schema as Avro prints it. */
public final class AvroVerdicts {
    private AvroVerdicts() {
    }

    public static void main(String[] arguments) {
        new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8)).lines().forEach(line -> {
            Schema writer = new Schema.Parser().parse(line.split("\t")[0]);
            System.out.println(verdict(line.split("\t")[1], writer) + "\t" + writer);
        });
    }

    private static String verdict(String text, Schema writer) {
        Schema reader;
        try {
            reader = new Schema.Parser().parse(text);
        } catch (RuntimeException error) {
            return "INVALID";
        }
        return SchemaCompatibility.checkReaderWriterCompatibility(reader, writer).getType().name();
    }
}
