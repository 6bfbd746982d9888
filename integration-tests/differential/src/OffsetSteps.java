package differential;

import static differential.Json.array;
import static differential.Json.object;

import com.fasterxml.jackson.databind.node.ObjectNode;
import java.util.List;
import org.apache.kafka.common.TopicPartition;

/** Commits, fetches and deletes the offsets of groups. */
final class OffsetSteps {
    private final World world;
    private final Draw draw;

    OffsetSteps(World world) {
        this.world = world;
        draw = world.draw;
    }

    void commit() {
        String group = world.group();
        world.send("OffsetCommit", world.version("OffsetCommit"), "admin", "group " + group,
            commitFields(group).put("retentionTimeMs", draw.of(-1, 86_400_000)));
    }

    /** The fields that OffsetCommit and TxnOffsetCommit share, for a member or for a client outside the group. */
    ObjectNode commitFields(String group) {
        ObjectNode body = object("groupId", group, "topics", World.byTopic(world.partitions(3), "name topicId partitions",
            partition -> object("partitionIndex", partition.partition(), "committedOffset", world.usually(draw.below(100), -1, -5),
                "committedLeaderEpoch", world.usually(draw.of(-1, 0, 3), -2),
                "committedMetadata", world.usually(draw.of(null, "", "note"), "\u00fc".repeat(10), "m".repeat(4097)))));
        String member = member(group);
        return member == null ? body.put("generationIdOrMemberEpoch", world.usually(-1, 0, 1)).put("memberId", world.usually("", "x"))
            : body.put("memberId", "$" + member + ".memberId").put("generationIdOrMemberEpoch", world.near(member + ".memberEpoch"))
                .put("groupInstanceId", draw.percent(15) ? "i" + member.charAt(member.length() - 1) : null);
    }

    void fetch() {
        String group = world.group();
        List<TopicPartition> partitions = world.partitions(4);
        boolean all = draw.percent(40);
        ObjectNode item = object("groupId", group, "topics", all ? null : World.byTopic(partitions, "name topicId partitionIndexes"));
        String member = member(group);
        if (member != null) {
            item.put("memberId", "$" + member + ".memberId").put("memberEpoch", world.near(member + ".memberEpoch"));
        }
        world.admin("OffsetFetch", "group " + group, "groupId", group, "groups", array(item), "requireStable", draw.flip(),
            "topics", all ? null : World.byTopic(partitions, "name partitionIndexes"));
    }

    void fetchAll() {
        world.execution.run(Step.probe("OffsetFetch", "group ~g",
            object("groups", array(object("groupId", "~g", "topics", null)), "requireStable", true)));
    }

    void delete() {
        String group = world.group();
        world.admin("OffsetDelete", "group " + group, "groupId", group,
            "topics", World.byTopic(world.partitions(3), "name partitions", partition -> object("partitionIndex", partition.partition())));
    }

    private String member(String group) {
        return world.members.containsKey(group) && draw.percent(75) ? draw.among(world.members.get(group)) : null;
    }
}
