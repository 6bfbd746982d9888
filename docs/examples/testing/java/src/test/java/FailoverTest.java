import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class FailoverTest {
    @RegisterExtension
    final OttlaExtension ottla = new OttlaExtension().nodes(3).topics("orders:1");

    @Test
    void aProducerSurvivesTheLossOfItsLeader() throws Exception {
        Map<String, Object> settings = Map.of("bootstrap.servers", ottla.bootstrapServers());
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer())) {
            producer.send(new ProducerRecord<>("orders", "before")).get();
            ottla.stopNode(producer.partitionsFor("orders").get(0).leader().id());
            assertEquals(1, producer.send(new ProducerRecord<>("orders", "after")).get().offset());
        }
    }
}
