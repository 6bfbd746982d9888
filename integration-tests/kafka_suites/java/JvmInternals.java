package org.apache.kafka.common.test;

/** A test needs an object of a broker in its own JVM. As an Error, it ends the tests' retry loops at once. */
final class JvmInternals extends Error {
    private static final long serialVersionUID = 1;

    private JvmInternals(String what) {
        super("needs " + what);
    }

    /** Fails the current test even if it catches the error. */
    static JvmInternals needed(String what) {
        JvmInternals error = new JvmInternals(what);
        ResultListener.failCurrentTest(error.toString());
        return error;
    }
}
