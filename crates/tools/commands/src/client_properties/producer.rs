//! Applies the producer's properties.

use ottla_protocol::records::Compression;

use super::{Values, invalid_value};
use crate::client::produce::{BUFFER_BYTES, Partitioner, ProducerConfig, ProducerSettings};
use crate::failure::{Failure, Outcome};

impl Values<'_> {
    pub(crate) fn producer(&self) -> Outcome<(ProducerConfig, ProducerSettings)> {
        let codec =
            Compression::ALL.into_iter().find(|one| self.is("compression.type", one.name()));
        let compression = codec.unwrap_or(Compression::None);
        // `all` is not a number, and means -1 as the default does.
        let acks = self.number("acks").unwrap_or(-1);
        let compression_level = match compression {
            Compression::Gzip => self.number("compression.gzip.level").filter(|level| *level > 0),
            Compression::Zstd => self.number("compression.zstd.level"),
            _ => None,
        };
        let mut settings = ProducerSettings {
            compression_level,
            batch_bytes: self.number("batch.size"),
            buffer_bytes: BUFFER_BYTES,
            partitioner: self.partitioner()?,
            delivery_timeout: self.millis("delivery.timeout.ms"),
            ..ProducerSettings::default()
        };
        self.set_number("max.request.size", &mut settings.request_bytes_max);
        self.set_number("retries", &mut settings.retries_max);
        self.set_millis("retry.backoff.ms", &mut settings.retry_pause);
        self.set_millis("metadata.max.age.ms", &mut settings.metadata_age_max);
        let allows_idempotence = acks == -1 && settings.retries_max > 0;
        if self.is("enable.idempotence", "true") && !allows_idempotence {
            return Err(Failure::Usage(
                "enable.idempotence=true requires acks=all and retries above 0".to_owned(),
            ));
        }
        settings.is_idempotent = allows_idempotence && !self.is("enable.idempotence", "false");
        Ok((ProducerConfig { compression, acks }, settings))
    }

    fn partitioner(&self) -> Outcome<Partitioner> {
        let Some(class) = self.text("partitioner.class") else {
            let ignores_keys = self.is("partitioner.ignore.keys", "true");
            return Ok(if ignores_keys { Partitioner::Sticky } else { Partitioner::KeyHash });
        };
        match class.strip_prefix("org.apache.kafka.clients.producer.") {
            Some("RoundRobinPartitioner") => Ok(Partitioner::RoundRobin),
            Some("UniformStickyPartitioner") => Ok(Partitioner::Sticky),
            Some("internals.DefaultPartitioner") => Ok(Partitioner::KeyHash),
            _ => Err(invalid_value("partitioner.class", class, "one of Kafka's own partitioners")),
        }
    }
}
