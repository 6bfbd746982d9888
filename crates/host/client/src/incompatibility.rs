//! Rewrites a schema registry's compatibility messages as sentences. Their format resembles JSON, but has no escapes.

/// Rewrites one message, or returns it unchanged if its form is unknown.
pub fn sentence(message: &str) -> String {
    let unquoted = |text: &str| text.trim().trim_matches(['\'', '"']).to_owned();
    let rewrite = || match message.strip_prefix('{')?.strip_suffix('}')?.split_once(':')? {
        ("errorType", rest) => {
            let (rule, rest) = rest.split_once(", description:")?;
            let (description, details) = rest.split_once(", additionalInfo:").unwrap_or((rest, ""));
            let description = description.strip_prefix(['\'', '"'])?.strip_suffix(['\'', '"'])?;
            let separator = if details.is_empty() { "" } else { ": " };
            Some(format!("{description} ({}{separator}{}).", unquoted(rule), unquoted(details)))
        }
        ("oldSchemaVersion", version) => {
            Some(format!("The conflict is with version {}.", version.trim()))
        }
        ("compatibility", level) => {
            Some(format!("The compatibility level is {}.", unquoted(level)))
        }
        _ => None,
    };
    rewrite().unwrap_or_else(|| message.to_owned())
}

/// Rewrites the list of messages that ends the error of a rejected registration.
pub fn rejection(error: &str) -> String {
    let Some((summary, list)) = error.strip_suffix("}]").and_then(|rest| rest.split_once("[{"))
    else {
        return error.to_owned();
    };
    let sentences: Vec<_> =
        list.split("}, {").map(|inner| sentence(&format!("{{{inner}}}"))).collect();
    format!("{summary}{}", sentences.join(" "))
}
