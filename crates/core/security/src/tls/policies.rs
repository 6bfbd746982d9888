//! Certificate policy processing (RFC 5280, 6.1) with Java's defaults: any policy is acceptable,
//! and only a CA can require one.
//!
//! The result is only whether a valid policy remains. So the state is the set of policies that the
//! deepest level of the RFC's tree expects, which cannot grow exponentially as the tree can.

use std::collections::BTreeSet;

use x509_parser::prelude::{ParsedExtension, X509Certificate};

use super::certificate::is_self_issued;
use super::extensions::parsed;

/// The encoded OID of anyPolicy, 2.5.29.32.0.
const ANY: &[u8] = &[0x55, 0x1d, 0x20, 0x00];

/// The state between two certificates of a path. Each counter is the number of certificates
/// that may follow before its restriction applies.
pub(super) struct Policies<'a> {
    expected: BTreeSet<&'a [u8]>,
    until_required: u32,
    until_no_mapping: u32,
    until_no_any: u32,
}

impl<'a> Policies<'a> {
    pub(super) fn new() -> Self {
        Self {
            expected: BTreeSet::from([ANY]),
            until_required: u32::MAX,
            until_no_mapping: u32::MAX,
            until_no_any: u32::MAX,
        }
    }

    /// Processes the next certificate from the trust anchor down. The error continues
    /// "certificate NAME ...".
    pub(super) fn step(
        &mut self,
        certificate: &'a X509Certificate<'_>,
        is_last: bool,
    ) -> Result<(), String> {
        let is_rollover = !is_last && is_self_issued(certificate);
        self.intersect(certificate, is_rollover)?;
        let is_required_here = self.until_required == 0;
        if !is_last {
            self.map(certificate)?;
        }
        let has_policy = !self.expected.is_empty();
        self.count(certificate, is_rollover);
        let is_required_at_end = is_last && self.until_required == 0;
        if !has_policy && (is_required_here || is_required_at_end) {
            return Err("lacks a certificate policy that its CA requires".to_owned());
        }
        Ok(())
    }

    fn intersect(
        &mut self,
        certificate: &'a X509Certificate<'_>,
        is_rollover: bool,
    ) -> Result<(), String> {
        // Once the path has no valid policy, no later certificate can add one.
        if self.expected.is_empty() {
            return Ok(());
        }
        let mut valid = BTreeSet::new();
        let mut has_any = false;
        for extension in certificate.extensions() {
            let ParsedExtension::CertificatePolicies(policies) = extension.parsed_extension()
            else {
                continue;
            };
            for policy in policies {
                let id = policy.policy_id.as_bytes();
                if id == ANY {
                    has_any = true;
                } else if extension.critical && policy.policy_qualifiers.is_some() {
                    return Err("has critical certificatePolicies with qualifiers".to_owned());
                } else if self.expected.contains(id) || self.expected.contains(ANY) {
                    valid.insert(id);
                }
            }
        }
        if has_any && (self.until_no_any > 0 || is_rollover) {
            valid.append(&mut self.expected);
        }
        self.expected = valid;
        Ok(())
    }

    fn map(&mut self, certificate: &'a X509Certificate<'_>) -> Result<(), String> {
        let mut mapped = BTreeSet::new();
        let valid = self.expected.clone();
        for extension in parsed(certificate) {
            let ParsedExtension::PolicyMappings(mappings) = extension else { continue };
            for mapping in &mappings.mappings {
                let from = mapping.issuer_domain_policy.as_bytes();
                let to = mapping.subject_domain_policy.as_bytes();
                if from == ANY || to == ANY {
                    return Err("has a policy mapping from or to anyPolicy".to_owned());
                }
                self.expected.remove(from);
                if self.until_no_mapping > 0 && (valid.contains(from) || valid.contains(ANY)) {
                    mapped.insert(to);
                }
            }
        }
        self.expected.append(&mut mapped);
        Ok(())
    }

    fn count(&mut self, certificate: &X509Certificate<'_>, is_rollover: bool) {
        let constraints = certificate.policy_constraints().ok().flatten().map(|found| found.value);
        let no_any = certificate.inhibit_anypolicy().ok().flatten();
        for (counter, limit) in [
            (&mut self.until_required, constraints.and_then(|c| c.require_explicit_policy)),
            (&mut self.until_no_mapping, constraints.and_then(|c| c.inhibit_policy_mapping)),
            (&mut self.until_no_any, no_any.map(|found| found.value.skip_certs)),
        ] {
            let left = counter.saturating_sub(u32::from(!is_rollover));
            *counter = left.min(limit.unwrap_or(u32::MAX));
        }
    }
}
