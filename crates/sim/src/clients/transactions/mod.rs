//! Transactional clients, and the mix of them that a seed draws.

mod bank;
mod committed_reader;
mod processor;
mod producer;
mod session;
pub(crate) mod sole_producer;
pub(crate) mod verifier;

use ottla_testkit::Rng;

use self::bank::Teller;
use self::processor::Worker;
use self::producer::Scribe;
use self::session::Style;
use super::Client;

/// Who uses transactions, and how.
#[derive(Debug, Clone)]
pub(crate) struct Transactions {
    /// The level of `transaction.version`.
    pub(crate) level: i16,
    /// Producers without a purpose; some share a transactional id.
    pub(crate) scribes: Vec<TxnClient>,
    /// Tellers of the bank; all share a transactional id.
    pub(crate) tellers: Vec<TxnClient>,
    pub(crate) workers: Vec<TxnClient>,
}

/// A transactional client.
#[derive(Debug, Clone)]
pub(crate) struct TxnClient {
    pub(crate) id: String,
    pub(crate) style: Style,
    pub(crate) timeout_ms: i32,
}

impl Transactions {
    pub(crate) fn clients(&self) -> Vec<Box<dyn Client>> {
        let mut clients: Vec<Box<dyn Client>> = Vec::new();
        for who in &self.scribes {
            clients.push(Box::new(Scribe::new(who.clone())));
        }
        for (index, who) in self.tellers.iter().enumerate() {
            clients.push(Box::new(Teller::new(index, who.clone())));
        }
        for (index, who) in self.workers.iter().enumerate() {
            clients.push(Box::new(Worker::new(index, who.clone())));
        }
        clients
    }

    /// Whether a producer keeps its epoch across transactions (before KIP-890).
    pub(crate) fn has_v1_client(&self) -> bool {
        let mut all = [&self.scribes, &self.tellers, &self.workers].into_iter().flatten();
        all.any(|client| client.style == Style::Explicit)
    }

    /// Gives every transaction so many times as long.
    pub(crate) fn prolong(&mut self, times: i32) {
        let all = [&mut self.scribes, &mut self.tellers, &mut self.workers];
        for client in all.into_iter().flatten() {
            client.timeout_ms *= times;
        }
    }

    pub(crate) fn new(rng: &mut Rng) -> Self {
        let level = *rng.pick(&[2, 2, 2, 1, 0]);
        let mut scribes = Vec::new();
        for number in 0..rng.between(0, 2) {
            let id = format!("scribe-{number}");
            scribes.push(TxnClient::new(rng, id.clone(), level));
            if rng.chance(1, 3) {
                scribes.push(TxnClient::new(rng, id, level));
            }
        }
        let tellers = rng.between(0, 2);
        let tellers =
            (0..tellers).map(|_| TxnClient::new(rng, "teller".to_owned(), level)).collect();
        let workers = rng.between(0, 3);
        let workers =
            (0..workers).map(|n| TxnClient::new(rng, format!("worker-{n}"), level)).collect();
        if scribes.is_empty() {
            scribes.push(TxnClient::new(rng, "scribe-0".to_owned(), level));
        }
        Self { level, scribes, tellers, workers }
    }
}

impl TxnClient {
    /// A client that speaks what the cluster allows.
    fn new(rng: &mut Rng, id: String, level: i16) -> Self {
        let implicit = level >= 2 && rng.chance(2, 3);
        let style = if implicit { Style::Implicit } else { Style::Explicit };
        let timeout_ms = *rng.pick(&[700, 1_500, 3_000]);
        Self { id, style, timeout_ms }
    }
}
