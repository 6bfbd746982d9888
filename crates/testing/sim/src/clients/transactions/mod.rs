//! Transactional clients, and the random choice of which ones a run uses.

mod bank;
mod committed_reader;
mod processor;
mod producer;
mod session;
pub(crate) mod sole_producer;
pub(crate) mod verifier;

use ottla_testkit::Rng;

use self::bank::BankClient;
use self::processor::TxnProcessor;
use self::producer::TxnProducer;
use self::session::TxnProtocol;
use super::Client;

/// The transactional clients of a run.
#[derive(Debug, Clone)]
pub(crate) struct TxnWorkload {
    /// The level of `transaction.version`.
    pub(crate) level: i16,
    /// Producers of arbitrary records; some share a transactional id.
    pub(crate) producers: Vec<TxnConfig>,
    /// The clients of the bank workload; all share one transactional id.
    pub(crate) bank_clients: Vec<TxnConfig>,
    pub(crate) processors: Vec<TxnConfig>,
}

/// The settings of a transactional client.
#[derive(Debug, Clone)]
pub(crate) struct TxnConfig {
    pub(crate) id: String,
    pub(crate) txn_protocol: TxnProtocol,
    pub(crate) timeout_ms: i32,
}

impl TxnWorkload {
    pub(crate) fn clients(&self) -> Vec<Box<dyn Client>> {
        let mut clients: Vec<Box<dyn Client>> = Vec::new();
        for config in &self.producers {
            clients.push(Box::new(TxnProducer::new(config.clone())));
        }
        for (index, config) in self.bank_clients.iter().enumerate() {
            clients.push(Box::new(BankClient::new(index, config.clone())));
        }
        for (index, config) in self.processors.iter().enumerate() {
            clients.push(Box::new(TxnProcessor::new(index, config.clone())));
        }
        clients
    }

    /// Whether any client uses transaction V1, which keeps one epoch across transactions (before KIP-890).
    pub(crate) fn has_v1_client(&self) -> bool {
        let mut all = [&self.producers, &self.bank_clients, &self.processors].into_iter().flatten();
        all.any(|client| client.txn_protocol == TxnProtocol::Explicit)
    }

    /// Multiplies every transaction timeout.
    pub(crate) fn scale_timeouts(&mut self, times: i32) {
        let all = [&mut self.producers, &mut self.bank_clients, &mut self.processors];
        for client in all.into_iter().flatten() {
            client.timeout_ms *= times;
        }
    }

    pub(crate) fn new(rng: &mut Rng) -> Self {
        let level = *rng.pick(&[2, 2, 2, 1, 0]);
        let mut producers = Vec::new();
        for number in 0..rng.between(0, 2) {
            let id = format!("scribe-{number}");
            producers.push(TxnConfig::new(rng, id.clone(), level));
            if rng.chance(1, 3) {
                producers.push(TxnConfig::new(rng, id, level));
            }
        }
        let bank_clients = rng.between(0, 2);
        let bank_clients =
            (0..bank_clients).map(|_| TxnConfig::new(rng, "teller".to_owned(), level)).collect();
        let processors = rng.between(0, 3);
        let processors =
            (0..processors).map(|n| TxnConfig::new(rng, format!("worker-{n}"), level)).collect();
        if producers.is_empty() {
            producers.push(TxnConfig::new(rng, "scribe-0".to_owned(), level));
        }
        Self { level, producers, bank_clients, processors }
    }
}

impl TxnConfig {
    /// Draws settings that are valid at this level of `transaction.version`.
    fn new(rng: &mut Rng, id: String, level: i16) -> Self {
        let implicit = level >= 2 && rng.chance(2, 3);
        let txn_protocol = if implicit { TxnProtocol::Implicit } else { TxnProtocol::Explicit };
        let timeout_ms = *rng.pick(&[700, 1_500, 3_000]);
        Self { id, txn_protocol, timeout_ms }
    }
}
