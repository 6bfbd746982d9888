import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.Map;
import java.util.Set;
import org.apache.kafka.clients.admin.Admin;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;

class ClassWideTest {
    @RegisterExtension
    static final OttlaExtension OTTLA = new OttlaExtension().topics("orders", "audit");

    static String servers;

    @BeforeAll
    static void noteTheAddress() {
        servers = OTTLA.bootstrapServers();
    }

    @AfterAll
    static void assertTheSameBrokerServes() throws Exception {
        assertEquals(servers, OTTLA.bootstrapServers());
        try (var admin = Admin.create(Map.of("bootstrap.servers", servers))) {
            assertEquals(Set.of("orders", "audit"), admin.listTopics().names().get());
        }
    }

    @Test
    void aTestSharesTheBroker() throws Exception {
        assertTheSameBrokerServes();
    }

    @Nested
    class Inner {
        @Test
        void aNestedTestSharesItToo() throws Exception {
            assertTheSameBrokerServes();
        }
    }
}
