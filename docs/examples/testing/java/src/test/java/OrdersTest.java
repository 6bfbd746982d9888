import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.extension.RegisterExtension;

class OrdersTest {
    @RegisterExtension
    final OttlaExtension ottla = new OttlaExtension().topics("orders:3").set("auto.create.topics.enable", "false");

    @Test
    @Timeout(30)
    void aGroupConsumesWhatWasProduced() throws Exception {
        Map<String, Object> producing = Map.of("bootstrap.servers", ottla.bootstrapServers());
        try (var producer = new KafkaProducer<>(producing, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "hello")).get();
        }

        Map<String, Object> consuming = Map.of(
            "bootstrap.servers", ottla.bootstrapServers(), "group.id", "billing", "auto.offset.reset", "earliest");
        try (var consumer = new KafkaConsumer<>(consuming, new StringDeserializer(), new StringDeserializer())) {
            consumer.subscribe(List.of("orders"));
            var values = new ArrayList<String>();
            while (values.isEmpty()) consumer.poll(Duration.ofMillis(100)).forEach(record -> values.add(record.value()));
            assertEquals(List.of("hello"), values);
        }
    }
}
