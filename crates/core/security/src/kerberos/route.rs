//! The path from a client's realm to that of a service: RFC 4120, section 3.3.1, and the referrals of RFC 6806.

use super::crypto::EncryptionType;
use super::kdc::{Ask, Ticket, TicketOptions};
use super::messages::KrbError;
use super::{KerberosError, Principal, Realms};

/// The most realms on a path, including the client's.
const REALMS_MAX: usize = 10;
const KDC_ERR_BADOPTION: i32 = 13;

/// The requests that lead from a ticket-granting ticket to a service ticket, one per step.
#[derive(Debug)]
pub struct Route {
    granting: Ticket,
    service: Principal,
    visited: Vec<String>,
    options: TicketOptions,
}

impl Route {
    /// Starts at the realm of `granting`.
    #[must_use]
    pub fn new(granting: Ticket, service: Principal) -> Self {
        Self {
            visited: vec![granting.kdc_realm().to_owned()],
            granting,
            service,
            options: TicketOptions::default(),
        }
    }

    /// Requests only the encryption types that `krb5.conf` lists, if it lists a supported one. Some KDCs reject a
    /// request that has a type unknown to them.
    #[must_use]
    pub fn configured_by(mut self, realms: &Realms) -> Self {
        let listed = EncryptionType::parse_list(realms.session_key_types());
        if !listed.is_empty() {
            self.options.session_key_types = listed;
        }
        self
    }

    /// Returns true if the request must be repeated without the option for referrals, which the KDC's `response`
    /// rejects. That happens at most once.
    pub fn falls_back_after(&mut self, response: &[u8]) -> bool {
        rasn::der::decode::<KrbError>(response)
            .is_ok_and(|error| error.error_code == KDC_ERR_BADOPTION)
            && std::mem::take(&mut self.options.allows_referral)
    }

    /// Builds the next TGS-REQ. `seed` must be unpredictable.
    ///
    /// # Errors
    /// The message cannot be encoded.
    pub fn request(&self, (now_s, seed): (i64, &str)) -> Result<Ask, KerberosError> {
        Ask::ticket_with(&self.granting, &self.target(), &self.options, (now_s, seed))
    }

    /// Handles a ticket from the KDC. Returns it if it is the service ticket, and `None` if another
    /// request is needed.
    ///
    /// # Errors
    /// The referrals form a loop or pass too many realms.
    pub fn advance(&mut self, ticket: Ticket) -> Result<Option<Ticket>, KerberosError> {
        let Some(next) = ticket.service.grants_for() else { return Ok(Some(ticket)) };
        if self.visited.len() >= REALMS_MAX || self.visited.iter().any(|realm| realm == next) {
            return Err(KerberosError::Refused(format!(
                "the referrals for {} form a loop or pass more than {REALMS_MAX} realms ({} -> \
                 {next}): set the host's realm under [domain_realm] in krb5.conf",
                self.service,
                self.visited.join(" -> "),
            )));
        }
        if self.is_in_service_realm() {
            // A referral: the KDC does not know the service and names the realm to try next.
            next.clone_into(&mut self.service.realm);
        }
        self.visited.push(next.to_owned());
        self.granting = ticket;
        Ok(None)
    }

    /// Active Directory may spell a realm in another case than the client does.
    fn is_in_service_realm(&self) -> bool {
        self.granting.kdc_realm().eq_ignore_ascii_case(&self.service.realm)
    }

    fn target(&self) -> Principal {
        if self.is_in_service_realm() {
            self.service.clone()
        } else {
            Principal::granting(&self.service.realm, self.granting.kdc_realm())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kerberos::messages::{ApReq, Authenticator, TgsReq};
    use crate::kerberos::{decode, encode, sample, time};

    fn ticket(service: &str) -> Ticket {
        let ticket = sample::ticket(18, "alice@A", |_| {}).unwrap();
        Ticket { service: Principal::parse(service, ""), ..ticket }
    }

    /// Returns the KDC's realm and the requested service for each request that the client sends.
    fn follow(service: &str, responses: &[&str]) -> Result<Vec<String>, KerberosError> {
        let mut route = Route::new(ticket("krbtgt/A@A"), Principal::parse(service, ""));
        let mut requests = Vec::new();
        for response in responses {
            let tgs_req = route.request((sample::NOW_S, "seed"))?;
            let body = decode::<TgsReq>(&tgs_req.request, "")?.0.req_body;
            let service = Principal::of(&body.sname.unwrap(), &body.realm);
            requests.push(format!("{}: {service}", tgs_req.realm));
            let is_done = route.advance(ticket(response))?.is_some();
            assert_eq!(is_done, response.starts_with("kafka/"), "{response}");
        }
        Ok(requests)
    }

    #[test]
    fn a_route_passes_other_realms_by_configuration_or_by_referral() {
        assert_eq!(follow("kafka/h@A", &["kafka/h@A"]).unwrap(), ["A: kafka/h@A"]);
        let responses = ["krbtgt/B@A", "krbtgt/C@B", "kafka/h@C"];
        let configured = follow("kafka/h@C", &responses).unwrap();
        assert_eq!(configured, ["A: krbtgt/C@A", "B: krbtgt/C@B", "C: kafka/h@C"]);
        let referred = follow("kafka/h@A", &responses).unwrap();
        assert_eq!(referred, ["A: kafka/h@A", "B: kafka/h@B", "C: kafka/h@C"]);
    }

    #[test]
    fn requests_within_one_second_have_different_timestamps() {
        let granting = ticket("krbtgt/A@A");
        let [first, second] = ["first", "second"].map(|seed| {
            let ask =
                Ask::ticket(&granting, &Principal::parse("kafka/h@A", ""), (sample::NOW_S, seed));
            let data = decode::<TgsReq>(&ask.unwrap().request, "").unwrap().0.padata.unwrap();
            let encrypted = decode::<ApReq>(&data[0].value, "").unwrap().authenticator;
            decode::<Authenticator>(&granting.key.decrypt(7, &encrypted.cipher).unwrap(), "")
                .unwrap()
                .cusec
        });
        assert_ne!(first, second);
    }

    #[test]
    fn a_request_offers_the_encryption_types_of_krb5_conf() {
        for (settings, expected) in [
            ("", &[20, 19, 18, 17][..]),
            ("default_tgs_enctypes = aes128-cts-hmac-sha1-96\npermitted_enctypes = aes", &[17]),
            ("permitted_enctypes = rc4-hmac, AES256-CTS aes128-sha2", &[18, 19]),
            ("default_tgs_enctypes = DEFAULT -aes256-sha2 +aes128-sha1", &[19, 18, 17]),
            ("default_tgs_enctypes = rc4-hmac", &[20, 19, 18, 17]),
        ] {
            let realms = Realms::parse(&format!("[libdefaults]\n{settings}"));
            let route = Route::new(ticket("krbtgt/A@A"), Principal::parse("kafka/h@A", ""));
            let ask = route.configured_by(&realms).request((sample::NOW_S, "seed")).unwrap();
            assert_eq!(
                decode::<TgsReq>(&ask.request, "").unwrap().0.req_body.etype,
                expected,
                "{settings}"
            );
        }
    }

    #[test]
    fn a_kdc_without_referrals_gets_one_more_request_without_options() {
        let service = Principal::parse("kafka/h@A", "");
        let error = |error_code| {
            let (ctime, cusec, crealm, cname, e_text, e_data) = Default::default();
            let (stime, realm, sname) = (time(sample::NOW_S), service.realm(), service.name());
            let [pvno, msg_type, susec] = [5, 30, 0].map(Into::into);
            encode(&KrbError {
                pvno,
                msg_type,
                ctime,
                cusec,
                stime,
                susec,
                error_code,
                crealm,
                cname,
                realm,
                sname,
                e_text,
                e_data,
            })
            .unwrap()
        };
        let mut route = Route::new(ticket("krbtgt/A@A"), service.clone());
        for (code, falls_back, has_options) in
            [(7, false, true), (13, true, false), (13, false, false)]
        {
            assert_eq!(route.falls_back_after(&error(code)), falls_back, "{code}");
            let ask = route.request((sample::NOW_S, "seed")).unwrap();
            let body = decode::<TgsReq>(&ask.request, "").unwrap().0.req_body;
            assert_eq!(body.kdc_options.0.any(), has_options, "{code}");
        }
    }

    #[test]
    fn endless_referrals_are_rejected() {
        let error = follow("kafka/h@A", &["krbtgt/B@A", "krbtgt/A@B"]).unwrap_err().to_string();
        assert!(error.contains("A -> B -> A"), "{error}");
        let chain: Vec<_> = (0..REALMS_MAX).map(|realm| format!("krbtgt/R{realm}@X")).collect();
        let chain: Vec<_> = chain.iter().map(String::as_str).collect();
        assert!(follow("kafka/h@A", &chain[1..]).is_ok() && follow("kafka/h@A", &chain).is_err());
    }
}
