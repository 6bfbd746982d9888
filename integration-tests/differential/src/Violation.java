package differential;

/** One cluster broke an invariant. If that is Kafka, the invariant is probably wrong. */
final class Violation extends RuntimeException {
    private static final long serialVersionUID = 1;

    final String invariant;

    Violation(String kind, String invariant, Object detail) {
        super(String.valueOf(detail));
        this.invariant = kind + " violates: " + invariant;
    }
}
