import static org.junit.jupiter.api.Assertions.assertEquals;

import example.Billing;
import java.time.Duration;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.kafka.core.ConsumerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;

@SpringBootTest(classes = Billing.class)
@DirtiesContext // Spring would otherwise keep the context, and its clients, after the broker has stopped.
class BillingTest {
    @RegisterExtension
    static final OttlaExtension OTTLA = new OttlaExtension().topics("orders:3", "invoices:1");

    @DynamicPropertySource
    static void kafka(DynamicPropertyRegistry registry) {
        registry.add("spring.kafka.bootstrap-servers", OTTLA::bootstrapServers);
    }

    @Test
    void anOrderIsBilled(@Autowired KafkaTemplate<String, String> kafka, @Autowired ConsumerFactory<String, String> consumers) {
        kafka.send("orders", "order 7").join();

        kafka.setConsumerFactory(consumers);
        assertEquals("invoice for order 7", kafka.receive("invoices", 0, 0, Duration.ofSeconds(60)).value());
    }
}
