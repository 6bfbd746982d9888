package org.apache.kafka.common.test;

import org.apache.kafka.common.test.junit.ClusterTestExtensions;
import org.junit.jupiter.api.extension.ConditionEvaluationResult;
import org.junit.jupiter.api.extension.ExecutionCondition;
import org.junit.jupiter.api.extension.ExtensionContext;

/** Skips what Kafka's build skips, and the repetition of a cluster test on combined nodes, whose roles cannot stop separately. */
public final class SkipCondition implements ExecutionCondition {
    @Override
    public ConditionEvaluationResult evaluateExecutionCondition(ExtensionContext context) {
        if (context.getTags().contains("flaky")) {
            return ConditionEvaluationResult.disabled("Kafka marks it as flaky");
        }
        if (context.getDisplayName().contains("Type=Raft-Combined") && new ClusterTestExtensions()
                .provideTestTemplateInvocationContexts(context).anyMatch(other -> other.getDisplayName(0).contains("Type=Raft-Isolated"))) {
            return ConditionEvaluationResult.disabled("also runs with dedicated controllers");
        }
        return ConditionEvaluationResult.enabled("selected");
    }
}
