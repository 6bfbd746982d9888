import java.util.Map;
import java.util.TreeMap;
import org.apache.kafka.clients.admin.AdminClientConfig;
import org.apache.kafka.clients.consumer.ConsumerConfig;
import org.apache.kafka.clients.producer.ProducerConfig;
import org.apache.kafka.common.config.ConfigDef;

/** Prints every property of Kafka's clients as tab-separated client, name and default. */
public final class ClientProperties {
    public static void main(String[] arguments) {
        Map<String, ConfigDef> clients = Map.of(
                "admin", AdminClientConfig.configDef(),
                "consumer", ConsumerConfig.configDef(),
                "producer", ProducerConfig.configDef());
        new TreeMap<>(clients).forEach((client, definition) -> {
            for (ConfigDef.ConfigKey key : new TreeMap<>(definition.configKeys()).values()) {
                boolean hasDefault = key.hasDefault() && key.defaultValue != null;
                String value = hasDefault ? ConfigDef.convertToString(key.defaultValue, key.type) : "";
                System.out.println(String.join("\t", client, key.name, value));
            }
        });
    }
}
