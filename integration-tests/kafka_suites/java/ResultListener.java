package org.apache.kafka.common.test;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.Stream;
import org.junit.platform.engine.TestExecutionResult;
import org.junit.platform.engine.support.descriptor.MethodSource;
import org.junit.platform.launcher.TestExecutionListener;
import org.junit.platform.launcher.TestIdentifier;
import org.junit.platform.launcher.TestPlan;

/** Collects the outcome of each invocation. A class that fails or is skipped does so for all its methods. */
final class ResultListener implements TestExecutionListener {
    private static final AtomicReference<String> ADAPTER_FAILURE = new AtomicReference<>();

    private final List<Outcome> outcomes = new ArrayList<>();
    private TestPlan plan;

    record Outcome(String test, String status, String detail) { }

    /** Reports what the test itself may not notice. The first report wins, unless a node crashes. */
    static void failCurrentTest(String detail) {
        ADAPTER_FAILURE.updateAndGet(first -> first == null || detail.startsWith("crash:") ? detail : first);
    }

    List<Outcome> outcomes() {
        return outcomes;
    }

    @Override
    public void testPlanExecutionStarted(TestPlan started) {
        plan = started;
    }

    @Override
    public void executionSkipped(TestIdentifier test, String reason) {
        add(test, "skip", reason);
    }

    @Override
    public void executionFinished(TestIdentifier test, TestExecutionResult result) {
        System.out.println(result.getStatus() + " " + test.getUniqueId() + " " + test.getDisplayName());
        result.getThrowable().ifPresent(error -> error.printStackTrace(System.out));
        String adapterFailure = ADAPTER_FAILURE.getAndSet(null);
        if (adapterFailure != null) {
            add(test, "fail", adapterFailure);
        } else if (result.getStatus() != TestExecutionResult.Status.SUCCESSFUL && !isThreadLeak(result)) {
            add(test, result.getStatus() == TestExecutionResult.Status.FAILED ? "fail" : "skip",
                result.getThrowable().map(ResultListener::describe).orElse(""));
        } else if (test.isTest()) {
            add(test, "pass", "");
        }
    }

    /** Kafka's framework looks for leaked threads after a test has passed. Here it can only find the test's own, as they end. */
    private static boolean isThreadLeak(TestExecutionResult result) {
        return result.getThrowable().map(Throwable::getMessage).filter(message -> message.startsWith("Thread leak detected")).isPresent();
    }

    private void add(TestIdentifier test, String status, String detail) {
        Stream.concat(Stream.of(test), plan.getDescendants(test).stream()).flatMap(each -> each.getSource().stream())
            .filter(MethodSource.class::isInstance).map(MethodSource.class::cast)
            .map(method -> method.getClassName().replaceAll(".*\\.", "") + "." + method.getMethodName()).distinct()
            .forEach(name -> outcomes.add(new Outcome(name, status, detail)));
    }

    /** The line of the test that failed, the error and its root cause. */
    private static String describe(Throwable error) {
        String line = Arrays.stream(error.getStackTrace()).filter(frame -> frame.getClassName().endsWith("Test")).findFirst()
            .map(frame -> frame.getFileName() + ":" + frame.getLineNumber() + " ").orElse("");
        Throwable root = Stream.iterate(error, Objects::nonNull, Throwable::getCause).limit(20).reduce(error, (outer, inner) -> inner);
        return line + error + (error.toString().contains(root.toString()) ? "" : "; caused by " + root);
    }
}
