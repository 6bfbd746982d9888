import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.LogAndContinueExceptionHandler;
import org.apache.kafka.streams.errors.LogAndContinueProcessingExceptionHandler;
import org.apache.kafka.streams.kstream.Consumed;

/** `StreamsOrders BROKER STATE_DIRECTORY`: fails to deserialize or to process every record of the topic "streams". */
final class StreamsOrders {
    private StreamsOrders() {
    }

    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("state.dir", arguments[1]);
        settings.put("application.id", "streams");
        settings.put("errors.dead.letter.queue.topic.name", "streams-dlq");
        settings.put("deserialization.exception.handler", LogAndContinueExceptionHandler.class);
        settings.put("processing.exception.handler", LogAndContinueProcessingExceptionHandler.class);
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream("streams", Consumed.with(Serdes.String(), Serdes.Integer())).mapValues(number -> number + 1)
            .foreach((key, number) -> {
                throw new IllegalStateException("order " + number);
            });
        new KafkaStreams(builder.build(), settings).start();
    }
}
