import java.util.Map;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.annotation.BackOff;
import org.springframework.kafka.annotation.EnableKafka;
import org.springframework.kafka.annotation.KafkaListener;
import org.springframework.kafka.annotation.RetryableTopic;
import org.springframework.kafka.config.ConcurrentKafkaListenerContainerFactory;
import org.springframework.kafka.core.DefaultKafkaConsumerFactory;
import org.springframework.kafka.core.DefaultKafkaProducerFactory;
import org.springframework.kafka.core.KafkaTemplate;
import org.springframework.kafka.listener.DeadLetterPublishingRecoverer;
import org.springframework.kafka.listener.DefaultErrorHandler;
import org.springframework.kafka.support.serializer.ErrorHandlingDeserializer;
import org.springframework.kafka.support.serializer.JacksonJsonDeserializer;
import org.springframework.kafka.support.serializer.JacksonJsonSerializer;
import org.springframework.scheduling.TaskScheduler;
import org.springframework.scheduling.concurrent.ThreadPoolTaskScheduler;
import org.springframework.util.backoff.FixedBackOff;

/** `SpringOrders BROKER`: fails on every order of the topics "spring" and "retried". The second has a retry topic. */
@Configuration
@EnableKafka
public class SpringOrders {
    private static String broker;

    /** The orders in the topics have more fields. */
    public record Order(int id) {
    }

    public static void main(String[] arguments) {
        broker = arguments[0];
        new AnnotationConfigApplicationContext(SpringOrders.class).registerShutdownHook();
    }

    @Bean
    KafkaTemplate<String, Object> kafkaTemplate() {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker);
        return new KafkaTemplate<>(new DefaultKafkaProducerFactory<>(settings, new StringSerializer(), new JacksonJsonSerializer<>()));
    }

    @Bean
    ConcurrentKafkaListenerContainerFactory<String, Order> kafkaListenerContainerFactory(KafkaTemplate<String, Object> template) {
        Map<String, Object> settings = Map.of("bootstrap.servers", broker, "auto.offset.reset", "earliest");
        var factory = new ConcurrentKafkaListenerContainerFactory<String, Order>();
        factory.setConsumerFactory(new DefaultKafkaConsumerFactory<>(settings, StringDeserializer::new,
            () -> new ErrorHandlingDeserializer<>(new JacksonJsonDeserializer<>(Order.class, false))));
        factory.setCommonErrorHandler(new DefaultErrorHandler(new DeadLetterPublishingRecoverer(template), new FixedBackOff(0, 0)));
        return factory;
    }

    @Bean
    TaskScheduler scheduler() {
        return new ThreadPoolTaskScheduler();
    }

    @KafkaListener(topics = "spring", groupId = "spring")
    void process(Order order) {
        throw new IllegalStateException("order " + order.id());
    }

    @RetryableTopic(attempts = "2", backOff = @BackOff(delay = 100), autoCreateTopics = "false", kafkaTemplate = "kafkaTemplate")
    @KafkaListener(topics = "retried", groupId = "retried")
    void processWithRetries(Order order) {
        throw new IllegalStateException("order " + order.id());
    }
}
