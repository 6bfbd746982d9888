import java.util.Properties;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * The Java producer of failover-gap: TOPIC PARTITIONS KEY=VALUE... It sends about 1,000 records per second until its
 * input ends, and prints the partition of each acknowledged record, followed by the error if the record failed.
 */
public final class FailoverProducer {
    public static void main(String[] args) throws Exception {
        Properties properties = new Properties();
        for (int index = 2; index < args.length; index++) {
            String[] setting = args[index].split("=", 2);
            properties.put(setting[0], setting[1]);
        }
        Thread input = new Thread(() -> new java.util.Scanner(System.in).hasNext());
        input.start();
        try (var producer = new KafkaProducer<>(properties, new ByteArraySerializer(), new ByteArraySerializer())) {
            for (int number = 0; input.isAlive(); number++) {
                int partition = number % Integer.parseInt(args[1]);
                producer.send(new ProducerRecord<>(args[0], partition, null, new byte[1024]),
                    (at, error) -> System.out.println(partition + " " + (error == null ? "" : error)));
                Thread.sleep(1);
            }
        }
    }
}
