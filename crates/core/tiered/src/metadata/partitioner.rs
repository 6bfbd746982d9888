//! Maps a partition to the metadata partition that holds its events.

use ottla_replication::PartitionKey;

/// Returns the metadata partition of `partition` out of `count`, as Kafka's
/// `RemoteLogMetadataTopicPartitioner` does.
#[must_use]
pub fn partition_for(partition: PartitionKey, count: i32) -> i32 {
    // Java's `Objects.hash` of the topic id's low half, its high half and the index.
    let id = u128::from_be_bytes(partition.topic_id.0);
    let fold = |half: u64| (half ^ (half >> 32)) as u32;
    let fields = [fold(id as u64), fold((id >> 64) as u64), partition.index.0.cast_unsigned()];
    let hash = fields.into_iter().fold(1_u32, |hash, v| hash.wrapping_mul(31).wrapping_add(v));
    (murmur2(hash.to_be_bytes()) & 0x7fff_ffff).cast_signed() % count.max(1)
}

/// MurmurHash2 of four bytes, with the seed of Kafka's producer.
fn murmur2(bytes: [u8; 4]) -> u32 {
    const SEED: u32 = 0x9747_b28c;
    const M: u32 = 0x5bd1_e995;
    let word = u32::from_le_bytes(bytes).wrapping_mul(M);
    let hash = (SEED ^ 4).wrapping_mul(M) ^ (word ^ (word >> 24)).wrapping_mul(M);
    let hash = (hash ^ (hash >> 13)).wrapping_mul(M);
    hash ^ (hash >> 15)
}

#[cfg(test)]
mod tests {
    use ottla_protocol::ids::PartitionIndex;

    use super::*;

    #[test]
    fn partitions_map_as_in_kafka() {
        let topic_id = "uTqrudTxR3igW5qjB968PA".parse().unwrap();
        let of = |index| partition_for(PartitionKey { topic_id, index: PartitionIndex(index) }, 50);
        assert_eq!([of(0), of(1)], [48, 42]);
    }
}
