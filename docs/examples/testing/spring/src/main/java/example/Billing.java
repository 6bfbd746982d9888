package example;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.messaging.handler.annotation.SendTo;

/** Writes an invoice for each order. */
@SpringBootApplication
public class Billing {
    public static void main(String[] arguments) {
        SpringApplication.run(Billing.class, arguments);
    }

    @KafkaListener(topics = "orders", groupId = "billing")
    @SendTo("invoices")
    String bill(String order) {
        return "invoice for " + order;
    }
}
