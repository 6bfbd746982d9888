//! Parses PEM. Like Kafka, it accepts a block on a single line, as in a properties file or an
//! environment variable.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

/// A decoded PEM block.
pub(super) struct Block {
    /// The label after `BEGIN`, such as `CERTIFICATE`.
    pub(super) label: String,
    pub(super) content: Vec<u8>,
    /// Whether the block uses OpenSSL's legacy encryption, which PKCS#8 replaced.
    pub(super) is_encrypted: bool,
}

/// Decodes all PEM blocks, ignoring the text between them.
///
/// # Errors
/// A block is unterminated or not base64. The message never quotes its content.
pub(super) fn blocks(text: &str) -> Result<Vec<Block>, String> {
    let mut blocks = Vec::new();
    let mut rest = text;
    while let Some((_, after)) = rest.split_once("-----BEGIN ") {
        let (label, after) = after.split_once("-----").ok_or("a BEGIN line is not terminated")?;
        let end = format!("-----END {label}-----");
        let (body, after) = after
            .split_once(&end)
            .ok_or_else(|| format!("BEGIN {label} is not followed by {end}"))?;
        let is_header = |line: &&str| line.contains(':');
        let content: String =
            body.lines().filter(|line| !is_header(line)).flat_map(str::split_whitespace).collect();
        blocks.push(Block {
            label: label.trim().to_owned(),
            content: STANDARD.decode(content).map_err(|_| format!("{label} is not base64"))?,
            is_encrypted: body
                .lines()
                .any(|line| line.starts_with("Proc-Type:") && line.contains("ENCRYPTED")),
        });
        rest = after;
    }
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_found_on_one_line_and_on_many() {
        let many = "Bag Attributes\n-----BEGIN A B-----\nAAEC\nAw==\n-----END A B-----\n";
        let one = "-----BEGIN A B----- AAEC Aw== -----END A B-----";
        let old = "-----BEGIN A B-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: X,00\n\nAAECAw==\n-----END A B-----";
        for (text, is_encrypted) in [(many, false), (one, false), (old, true)] {
            let blocks = blocks(text).unwrap();
            assert_eq!(blocks.len(), 1);
            assert_eq!((&*blocks[0].label, &*blocks[0].content), ("A B", &[0, 1, 2, 3][..]));
            assert_eq!(blocks[0].is_encrypted, is_encrypted);
        }
        assert!(blocks("none").unwrap().is_empty());
        for text in
            ["-----BEGIN A-----\nAAEC", "-----BEGIN A", "-----BEGIN A-----\n(\n-----END A-----"]
        {
            assert!(blocks(text).is_err(), "{text}");
        }
    }
}
