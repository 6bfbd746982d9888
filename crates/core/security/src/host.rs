//! Matches client addresses against the host of an ACL.

use std::net::IpAddr;

/// The parsed host of an ACL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Host {
    /// The wildcard `*`.
    Any,
    /// A single IP address.
    Address(IpAddr),
    /// A CIDR block: the network address and the prefix length.
    Cidr(IpAddr, u32),
    /// Any other text, such as a host name. It never matches, because clients are identified by IP
    /// address.
    Never,
}

impl Host {
    pub(crate) fn parse(text: &str) -> Self {
        if text == "*" {
            return Self::Any;
        }
        match text.split_once('/') {
            None => text.parse().map_or(Self::Never, Self::Address),
            Some((address, bits)) => match (address.parse::<IpAddr>(), bits.parse::<u32>()) {
                (Ok(ip), Ok(bits)) if bits <= width(ip) => Self::Cidr(ip, bits),
                _ => Self::Never,
            },
        }
    }

    pub(crate) fn matches(&self, address: IpAddr) -> bool {
        match self {
            Self::Any => true,
            Self::Address(one) => *one == address,
            Self::Cidr(block, bits) => {
                let differs = bits_of(*block) ^ bits_of(address);
                width(*block) == width(address) && differs.leading_zeros() >= *bits
            }
            Self::Never => false,
        }
    }
}

/// Whether `text` is valid as the host of an ACL: with a slash, it must be a CIDR block.
pub fn is_valid_host(text: &str) -> bool {
    !text.contains('/') || matches!(Host::parse(text), Host::Cidr(..))
}

fn width(address: IpAddr) -> u32 {
    if address.is_ipv4() { 32 } else { 128 }
}

/// The bits of an address, left-aligned so that IPv4 and IPv6 prefixes compare the same way.
fn bits_of(address: IpAddr) -> u128 {
    match address {
        IpAddr::V4(address) => u128::from(address.to_bits()) << 96,
        IpAddr::V6(address) => address.to_bits(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acl_host_matches_addresses_and_cidr_blocks() {
        for (host, address, is_in) in [
            ("*", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.1", true),
            ("10.0.0.1", "10.0.0.2", false),
            ("10.0.0.77/24", "10.0.0.2", true),
            ("10.0.0.0/24", "10.0.1.2", false),
            ("0.0.0.0/0", "10.0.1.2", true),
            ("0.0.0.0/0", "::1", false),
            ("::/0", "10.0.1.2", false),
            ("10.0.1.2/32", "10.0.1.2", true),
            ("10.0.1.2/32", "10.0.1.3", false),
            ("2001:db8::/32", "2001:db8:1::1", true),
            ("0:0:0:0:0:0:0:1", "::1", true),
            ("localhost", "127.0.0.1", false),
            ("::ffff:127.0.0.1", "127.0.0.1", false),
            ("10.0.0.0/33", "10.0.0.1", false),
        ] {
            assert_eq!(
                Host::parse(host).matches(address.parse().unwrap()),
                is_in,
                "{address} in {host}"
            );
        }
        assert!(
            is_valid_host("localhost") && !is_valid_host("10.0.0.0/33") && !is_valid_host("x/8")
        );
    }
}
