package differential;

import static differential.Json.object;

import java.util.ArrayList;
import java.util.Collections;
import java.util.List;

/** Draws one history. It mixes the operations of one or two areas, with weights of its own. */
final class Generator {
    private final World world;
    private final Draw draw;
    private final TopicSteps topics;
    private final ConfigSteps configs;
    private final OffsetSteps offsets;
    private final ProducerSteps producers;
    private final FetchSteps fetches;
    private final ClassicSteps classic;
    private final MemberSteps members;
    private final AdminSteps admin;
    private final List<Runnable> operations = new ArrayList<>();

    Generator(World world) {
        this.world = world;
        draw = world.draw;
        topics = new TopicSteps(world);
        configs = new ConfigSteps(world);
        offsets = new OffsetSteps(world);
        producers = new ProducerSteps(world, offsets);
        fetches = new FetchSteps(world);
        classic = new ClassicSteps(world);
        members = new MemberSteps(world);
        admin = new AdminSteps(world);
    }

    void run(List<String> areas, List<Step> shared) {
        World.TOPICS.subList(0, draw.between(1, 3)).forEach(topics::create);
        world.configureGroup("~g", Settings.GROUP.draw(draw));
        draw.distinct(1, 2, () -> draw.among(areas)).forEach(this::addArea);
        add(2, topics::change);
        add(2, producers::produce);
        if (world.nodes > 1) {
            add(4, topics::moveLeaders);
        }
        int length = draw.between(40, 120);
        for (int part = 0; part <= shared.size(); part++) {
            int count = part == shared.size() ? length : draw.below(length * 2 / 3 + 1);
            length -= count;
            world.restartsLater = shared.stream().skip(part).anyMatch(step -> step.is(Step.RESTART));
            for (int i = 0; i < count; i++) {
                draw.among(operations).run();
            }
            if (part < shared.size()) {
                world.execution.run(shared.get(part));
            }
        }
        members.stabilize();
        offsets.fetchAll();
        world.execution.run(Step.action(Step.READ_ALL, object("javaReadsCommitted", draw.flip(),
            "maxBytes", draw.of(1, 3000, 1 << 24), "partitionMaxBytes", draw.of(1, 500, 1 << 20))));
    }

    private void addArea(String area) {
        switch (area) {
            case "logs" -> addLogs(30, 4);
            case "transactions" -> {
                addLogs(5, 45);
                add(5, admin::inspectTransactions);
                add(4, offsets::fetch);
                add(world.nodes == 1 ? 1 : 0, producers::abortOnPartition);
            }
            case "classic" -> {
                addGroup(classic::step);
                add(1, classic::expire);
            }
            case "consumer" -> addGroup(() -> members.step("Consumer"));
            case "streams" -> addGroup(() -> members.step("Streams"));
            case "conversions" -> {
                addGroup(classic::step);
                add(20, () -> members.step("Consumer"));
            }
            case "share" -> {
                ShareSteps share = new ShareSteps(world);
                share.join();
                add(8, () -> members.step("Share"));
                add(30, share::consume);
                add(5, share::administer);
                add(1, share::expireLocks);
                add(14, producers::produce);
                add(6, producers::transact);
                add(1, fetches::deleteRecords);
                add(1, admin::inspectGroups);
            }
            case "admin" -> {
                add(6, topics::change);
                add(8, topics::describe);
                add(2, topics::moveLeaders);
                add(6, configs::alter);
                add(10, configs::validate);
                add(8, configs::describe);
                add(8, admin::cluster);
            }
            default -> throw new IllegalArgumentException("no area named " + area);
        }
    }

    private void addLogs(int plain, int transactional) {
        add(plain, producers::produce);
        add(transactional, producers::transact);
        add(12, fetches::fetch);
        add(6, fetches::fetchInSession);
        add(1, fetches::park);
        add(8, fetches::listOffsets);
        add(1, fetches::offsetForLeaderEpoch);
        add(1, fetches::deleteRecords);
        add(1, configs::alter);
        add(1, admin::inspectTransactions);
    }

    private void addGroup(Runnable member) {
        add(35, member);
        add(6, offsets::commit);
        add(4, offsets::fetch);
        add(1, offsets::delete);
        add(4, admin::inspectGroups);
        add(2, producers::transact);
        add(1, members::stabilize);
        add(1, configs::alter);
    }

    /** Some histories lack a rare operation, and others have it often. */
    private void add(int weight, Runnable operation) {
        operations.addAll(Collections.nCopies(weight * draw.between(weight < 5 ? 0 : 1, 3), operation));
    }
}
