//! An injectable source of randomness, which keeps the controller deterministic in tests.

/// A source of random numbers. The system seeds it in production, and tests choose their own seed.
pub trait Random {
    /// Returns 64 random bits.
    fn next_u64(&mut self) -> u64;

    /// Returns a random number below `bound`, or 0 if `bound` is 0. The modulo bias is irrelevant
    /// for replica placement.
    fn below(&mut self, bound: usize) -> usize {
        let bits = usize::try_from(self.next_u64() >> 1).unwrap_or(0);
        bits.checked_rem(bound).unwrap_or(0)
    }

    /// Returns a random UUID.
    fn uuid(&mut self) -> ottla_protocol::Uuid {
        let (high, low) = (self.next_u64(), self.next_u64());
        ottla_protocol::Uuid::from_random(
            ((u128::from(high) << 64) | u128::from(low)).to_be_bytes(),
        )
    }
}

/// The SplitMix64 generator, which gives tests and the simulation a portable, seeded sequence.
#[derive(Debug, Clone)]
pub struct SplitMix64(pub u64);

impl Random for SplitMix64 {
    fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }
}
