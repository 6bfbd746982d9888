//! Makes the paths in a profile's settings absolute, so that the profile works in every directory.

/// The endings of the settings that name a file.
pub(super) const FILE_KEYS: [&str; 2] = [".location", ".keytab"];

pub(super) fn with_absolute_paths((key, value): (String, String)) -> (String, String) {
    let mut value = replace_between(&value, "${", '}', |inner| {
        match inner.splitn(3, ':').collect::<Vec<_>>()[..] {
            [provider, path, name] => format!("{provider}:{}:{name}", absolute(path)),
            _ => inner.to_owned(),
        }
    });
    // librdkafka's value "probe" selects the system's CAs.
    if FILE_KEYS.iter().any(|ending| key.ends_with(ending)) && value.trim() != "probe" {
        value = absolute(value.trim());
    } else if key == "sasl.jaas.config" {
        for option in ["keyTab=\"", "ticketCache=\""] {
            value = replace_between(&value, option, '"', absolute);
        }
    } else if key.ends_with(".url")
        && let Some(path) = value.trim().strip_prefix("file:")
    {
        value = format!("file://{}", absolute(path.strip_prefix("//").unwrap_or(path)));
    }
    (key, value)
}

/// Leaves placeholders and Kerberos names such as `KEYRING:user` unchanged.
fn absolute(path: &str) -> String {
    let is_plain = !path.contains(':') && !path.starts_with("${");
    let full = std::path::absolute(path).ok().filter(|full| is_plain || full.exists());
    full.map_or_else(|| path.to_owned(), |full| full.display().to_string())
}

fn replace_between(mut text: &str, open: &str, close: char, replace: fn(&str) -> String) -> String {
    let mut replaced = String::new();
    while let Some((before, rest)) = text.split_once(open)
        && let Some((inner, after)) = rest.split_once(close)
    {
        replaced.push_str(&format!("{before}{open}{}{close}", replace(inner)));
        text = after;
    }
    replaced + text
}
