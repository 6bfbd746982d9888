//! Subject names. A subject outside the default context is written `:.context:name`.

/// The name of the default context.
pub const DEFAULT_CONTEXT: &str = ".";

/// Splits a subject into its context and its name there. The name is empty for a context itself.
pub fn split(subject: &str) -> (&str, &str) {
    match subject.strip_prefix(':').filter(|rest| rest.starts_with('.')) {
        Some(rest) => rest.split_once(':').unwrap_or((rest, "")),
        None => (DEFAULT_CONTEXT, subject),
    }
}

/// Returns the stored form of a subject, which is in `context` unless it names its own.
pub fn qualify(context: &str, subject: &str) -> String {
    let (mut context, mut name) = (context, subject);
    if name.starts_with(":.") {
        context = DEFAULT_CONTEXT;
    }
    // `:.::.a:b` must not become a second spelling of `:.a:b`.
    while context == DEFAULT_CONTEXT && name.starts_with(":.") {
        (context, name) = split(name);
    }
    if context == DEFAULT_CONTEXT { name.to_owned() } else { format!(":{context}:{name}") }
}

/// The topic whose ACLs apply to a subject, in any context.
pub fn topic(subject: &str) -> &str {
    let subject = split(subject).1;
    let topic = subject.strip_suffix("-value").or_else(|| subject.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or(subject)
}
