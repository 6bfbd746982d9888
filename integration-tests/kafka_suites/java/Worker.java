package org.apache.kafka.common.test;

import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import org.junit.platform.engine.discovery.DiscoverySelectors;
import org.junit.platform.launcher.Launcher;
import org.junit.platform.launcher.core.LauncherConfig;
import org.junit.platform.launcher.core.LauncherDiscoveryRequestBuilder;
import org.junit.platform.launcher.core.LauncherFactory;

/** Runs the JUnit selectors in each line of JSON on standard input, and prints their outcomes as one line of JSON. */
public final class Worker {
    private Worker() { }

    public static void main(String[] arguments) throws IOException {
        BufferedReader requests = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        PrintStream responses = System.out;
        PrintStream log = System.err;
        ObjectMapper json = new ObjectMapper();
        System.setOut(log);
        Launcher launcher = LauncherFactory.create(LauncherConfig.builder().enablePostDiscoveryFilterAutoRegistration(false).build());
        for (String line = requests.readLine(); line != null; line = requests.readLine()) {
            System.setIn(InputStream.nullInputStream());
            System.setOut(log);
            System.setErr(log);
            LauncherDiscoveryRequestBuilder request = LauncherDiscoveryRequestBuilder.request()
                .configurationParameter("junit.jupiter.extensions.autodetection.enabled", "true")
                // The tests' time limits do not allow for the start of a JVM per node.
                .configurationParameter("junit.jupiter.execution.timeout.mode", NodeProcess.IS_KAFKA ? "disabled" : "enabled");
            for (JsonNode selector : json.readTree(line)) {
                request.selectors(DiscoverySelectors.selectMethod(selector.asText()));
            }
            ResultListener listener = new ResultListener();
            launcher.execute(request.build(), listener);
            // A test whose setup fails does not close its cluster.
            ProcessHandle.current().children().forEach(ProcessHandle::destroyForcibly);
            responses.println(json.writeValueAsString(listener.outcomes()));
        }
        Runtime.getRuntime().halt(0);
    }
}
