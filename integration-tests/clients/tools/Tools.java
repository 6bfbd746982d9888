import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.OutputStream;
import java.io.PrintStream;
import java.lang.reflect.InvocationTargetException;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Scanner;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's console tools in one JVM, each in its own thread and as its command line would.
 *
 * A line of input is an id, a class, its standard input and its arguments; a line of output is the id, the exit
 * status, the standard output and the standard error. All words are in base64, separated by spaces.
 */
public final class Tools {
    /** What a tool would have to itself in its own process. */
    private static final class Run {
        final ByteArrayOutputStream out = new ByteArrayOutputStream();
        final ByteArrayOutputStream err = new ByteArrayOutputStream();
        /** The shutdown hooks: the console producer sends its last records in one. */
        final List<Runnable> atExit = new ArrayList<>();
        ByteArrayInputStream in;
        /** The status of the tool's first call of exit, if any. */
        volatile Integer exited;
    }

    /** The threads that a tool starts inherit its run. */
    private static final InheritableThreadLocal<Run> RUN = new InheritableThreadLocal<>();

    /** Writes to a stream of the calling thread's run. */
    private static final class Output extends OutputStream {
        private final Function<Run, ByteArrayOutputStream> stream;

        Output(Function<Run, ByteArrayOutputStream> stream) {
            this.stream = stream;
        }

        @Override
        public void write(int one) {
            write(new byte[] {(byte) one}, 0, 1);
        }

        @Override
        public void write(byte[] bytes, int from, int length) {
            Run run = RUN.get();
            if (run != null && run.exited == null) stream.apply(run).write(bytes, from, length);
        }
    }

    /** Reads the standard input of the calling thread's run. */
    private static final class Input extends InputStream {
        @Override
        public int read() {
            return RUN.get().in.read();
        }

        @Override
        public int read(byte[] bytes, int from, int length) {
            return RUN.get().in.read(bytes, from, length);
        }
    }

    /** Ends a tool that wants to exit. Some catch it and then complain: nobody hears that any more. */
    private static final class Exited extends Error {
        Exited(int status) {
            super("exit status " + status, null, false, false);
        }
    }

    public static void main(String[] args) {
        PrintStream responses = System.out;
        Scanner in = new Scanner(System.in);
        System.setIn(new Input());
        System.setOut(new PrintStream(new Output(run -> run.out), true));
        System.setErr(new PrintStream(new Output(run -> run.err), true));
        Exit.setExitProcedure((status, message) -> {
            if (RUN.get().exited == null) RUN.get().exited = status;
            throw new Exited(status);
        });
        Exit.setShutdownHookAdder((name, hook) -> RUN.get().atExit.add(hook));
        while (in.hasNextLine()) {
            String[] words = Stream.of(in.nextLine().split(" ", -1)).map(Tools::decode).toArray(String[]::new);
            new Thread(() -> responses.println(respond(words))).start();
        }
        Runtime.getRuntime().halt(0);
    }

    private static String respond(String[] words) {
        Run run = new Run();
        run.in = new ByteArrayInputStream(words[2].getBytes(StandardCharsets.UTF_8));
        RUN.set(run);
        int status = invoke(run, words[1], Stream.of(words).skip(3).toArray(String[]::new));
        return Stream.of(words[0].getBytes(), String.valueOf(status).getBytes(), run.out.toByteArray(), run.err.toByteArray())
            .map(Base64.getEncoder()::encodeToString).reduce((a, b) -> a + " " + b).get();
    }

    private static int invoke(Run run, String tool, String[] arguments) {
        try {
            Class.forName(tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
            return run.exited == null ? 0 : run.exited;
        } catch (InvocationTargetException error) {
            if (run.exited != null) return run.exited;
            error.getCause().printStackTrace();
            return 1;
        } catch (ReflectiveOperationException error) {
            error.printStackTrace();
            return 127;
        } finally {
            run.atExit.forEach(Runnable::run);
        }
    }

    private static String decode(String word) {
        return new String(Base64.getDecoder().decode(word), StandardCharsets.UTF_8);
    }
}
