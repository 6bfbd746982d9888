package org.apache.kafka.common.test;

import java.io.File;
import java.lang.reflect.Modifier;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Optional;
import java.util.Properties;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import kafka.cluster.Partition;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.acl.AclBindingFilter;
import org.apache.kafka.common.internals.Plugin;
import org.apache.kafka.common.record.internal.RecordBatch;
import org.apache.kafka.metadata.BrokerState;
import org.apache.kafka.metadata.authorizer.StandardAcl;
import org.apache.kafka.raft.LogOffsetMetadata;
import org.apache.kafka.server.authorizer.Authorizer;
import org.apache.kafka.storage.internals.log.LogFileUtils;
import org.apache.kafka.storage.internals.log.UnifiedLog;
import org.mockito.MockMakers;
import org.mockito.Mockito;
import org.mockito.invocation.InvocationOnMock;
import org.mockito.stubbing.Answer;
import scala.Option;
import scala.jdk.javaapi.CollectionConverters;

/**
 * Stands in for the server objects that tests use to find ports, restart brokers and wait for metadata. Results come from the node's
 * settings and files. Any other call fails the test with {@link JvmInternals}.
 */
final class ServerStubs {
    private final NodeProcess node;
    private final TestKitNodes cluster;

    ServerStubs(NodeProcess node, TestKitNodes cluster) {
        this.node = node;
        this.cluster = cluster;
    }

    <T> T server(Class<T> type) {
        return stub(type, call -> switch (name(call)) {
            case "config" -> node.config();
            case "clusterId" -> cluster.clusterId();
            case "brokerState" -> node.isStarted() ? BrokerState.RUNNING : BrokerState.SHUTTING_DOWN;
            case "isShutdown" -> !node.isStarted();
            case "shutdown", "awaitShutdown" -> stop();
            case "startup" -> start();
            case "authorizerPlugin" -> optional(call, node.setting("authorizer.class.name").isEmpty()
                ? null : Plugin.wrapInstance(stub(Authorizer.class, this::component), null, "authorizer.class.name"));
            default -> component(call);
        });
    }

    private Object component(InvocationOnMock call) {
        Class<?> type = call.getMethod().getReturnType();
        MetadataLog metadata = node.metadata();
        return switch (name(call)) {
            case "socketServer", "sharedServer", "loader", "raftManager", "raftLog", "controller", "replicaManager", "logManager",
                "dataPlaneRequestProcessor", "lifecycleManager", "groupCoordinator", "transactionCoordinator", "shareCoordinator",
                "client" -> stub(type, this::component);
            case "metadataCache" -> stub(type, query -> query.getMethod().invoke(metadata.cache(), query.getRawArguments()));
            case "config" -> type.isInstance(node.config()) ? node.config() : unsupported(call);
            case "boundPort" -> node.port(call.getArgument(0));
            case "brokerId" -> node.id();
            case "brokerEpoch" -> metadata.image().cluster().broker(node.id()).epoch();
            case "leaderAndEpoch" -> metadata.leader();
            case "endOffset" -> new LogOffsetMetadata(metadata.endOffset());
            case "lastAppliedOffset" -> metadata.endOffset() - 1;
            case "findAllTopicIds" -> CompletableFuture.completedFuture(new HashMap<>(metadata.image().topics().topicNameToIdView()));
            case "acls" -> metadata.image().acls().acls().values().stream().map(StandardAcl::toBinding)
                .filter(call.<AclBindingFilter>getArgument(0)::matches).toList();
            case "isConsumerGroupProtocolEnabled" -> metadata.image().features().finalizedVersions().containsKey("group.version")
                && node.config().getList("group.coordinator.rebalance.protocols").contains("consumer");
            case "liveLogDirs" -> type.isInstance(logDirs()) ? logDirs() : CollectionConverters.asScala(logDirs()).toList();
            case "getLog" -> optional(call, hosts(call.getArgument(0)) ? log(call.getArgument(0)) : null);
            case "onlinePartition" -> optional(call, hosts(call.getArgument(0)) ? partition(call.getArgument(0)) : null);
            // Tests create the internal topics themselves, with these settings.
            case "groupMetadataTopicConfigs", "transactionTopicConfigs", "transactionStateTopicConfigs" -> cleanupPolicy("compact");
            case "shareGroupStateTopicConfigs" -> cleanupPolicy("delete");
            default -> unsupported(call);
        };
    }

    private Partition partition(TopicPartition partition) {
        boolean leads = node.metadata().cache().getLeaderAndIsr(partition.topic(), partition.partition())
            .filter(state -> state.leader() == node.id()).isPresent();
        return stub(Partition.class, call -> switch (name(call)) {
            case "leaderIdIfLocal" -> optional(call, leads ? node.id() : null);
            case "leaderLogIfLocal" -> optional(call, leads ? log(partition) : null);
            default -> unsupported(call);
        });
    }

    private UnifiedLog log(TopicPartition partition) {
        return stub(UnifiedLog.class, call -> "logEndOffset".equals(name(call)) ? logEndOffset(partition) : unsupported(call));
    }

    private long logEndOffset(TopicPartition partition) {
        File last = logDirs().stream().map(directory -> new File(directory, partition.toString())).filter(File::exists)
            .flatMap(directory -> Arrays.stream(directory.listFiles(LogFileUtils::isLogFile))).max(File::compareTo).orElseThrow();
        return MetadataLog.read(last.toPath()).lastBatch().map(RecordBatch::nextOffset).orElse(LogFileUtils.offsetFromFile(last));
    }

    private Void start() {
        node.launch();
        if (cluster.brokerNodes().containsKey(node.id())) {
            node.awaitBrokers(Set.of(node.id()), cluster.brokerListenerName());
        } else {
            node.awaitListener(cluster.controllerListenerName());
        }
        return null;
    }

    private Void stop() {
        if (cluster.isCombined(node.id()) && cluster.brokerNodes().size() > 1) {
            throw JvmInternals.needed("to stop one role of a combined node");
        }
        node.stop();
        return null;
    }

    private List<File> logDirs() {
        return List.of(node.setting("log.dirs").split(",")).stream().map(File::new).toList();
    }

    private boolean hosts(TopicPartition partition) {
        return logDirs().stream().anyMatch(directory -> new File(directory, partition.toString()).exists());
    }

    private static Properties cleanupPolicy(String policy) {
        Properties settings = new Properties();
        settings.put("cleanup.policy", policy);
        return settings;
    }

    /** Some methods return Scala's Option in one release and Java's Optional in the next. */
    private static Object optional(InvocationOnMock call, Object value) {
        return call.getMethod().getReturnType() == Optional.class ? Optional.ofNullable(value) : Option.apply(value);
    }

    private static Object unsupported(InvocationOnMock call) {
        throw JvmInternals.needed(call.getMethod().getDeclaringClass().getSimpleName() + "." + name(call));
    }

    private static String name(InvocationOnMock call) {
        return call.getMethod().getName();
    }

    private static <T> T stub(Class<T> type, Answer<Object> answer) {
        // Subclasses are much cheaper to create than inline mocks.
        String maker = Modifier.isFinal(type.getModifiers()) ? MockMakers.INLINE : MockMakers.SUBCLASS;
        return Mockito.mock(type, Mockito.withSettings().stubOnly().mockMaker(maker)
            .defaultAnswer(call -> "toString".equals(name(call)) ? type.getName() : answer.answer(call)));
    }
}
