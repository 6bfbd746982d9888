//! The initial voters of the metadata quorum, as chosen when a controller is formatted.

use std::str::FromStr;

use ottla_protocol::Uuid;
use ottla_protocol::ids::BrokerId;

/// The source of the metadata quorum's initial voters.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum FirstVoters {
    /// The static quorum in `controller.quorum.voters`.
    #[default]
    Configured,
    /// This node is the only voter (`--standalone`).
    Standalone,
    /// The listed controllers (`--initial-controllers`). Each must be formatted with the same list.
    Initial(Vec<InitialController>),
    /// This node discovers the voters through `controller.quorum.bootstrap.servers`
    /// (`--no-initial-controllers`).
    Others,
}

/// An entry of `--initial-controllers`: `ID@HOST:PORT:DIRECTORY_ID`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InitialController {
    /// The controller's node id.
    pub id: BrokerId,
    /// The host of its controller listener. An IPv6 address has no brackets.
    pub host: String,
    /// The port of its controller listener.
    pub port: u16,
    /// The id of its metadata directory.
    pub directory_id: Uuid,
}

impl FromStr for InitialController {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = |what: &str| {
            format!(
                "invalid initial controller '{text}': {what}; expected ID@HOST:PORT:DIRECTORY_ID"
            )
        };
        let (id, rest) = text.split_once('@').ok_or_else(|| invalid("the @ is missing"))?;
        let id = id.parse().ok().filter(|id| *id >= 0);
        let id = id.ok_or_else(|| invalid("the node id is not a number from 0 to 2147483647"))?;
        let mut parts = rest.rsplitn(3, ':');
        let (Some(directory_id), Some(port), Some(host)) =
            (parts.next(), parts.next(), parts.next())
        else {
            return Err(invalid("the host, the port or the directory id is missing"));
        };
        let directory_id = directory_id
            .parse()
            .map_err(|_| invalid("the directory id is not a UUID as printed by `random-uuid`"))?;
        let port = port.parse().ok().filter(|port| *port > 0);
        let port = port.ok_or_else(|| invalid("the port is not a number from 1 to 65535"))?;
        let address = host.strip_prefix('[').and_then(|host| host.strip_suffix(']'));
        let host = address.unwrap_or(host).to_owned();
        if host.is_empty() {
            return Err(invalid("the host is missing"));
        }
        Ok(Self { id: BrokerId(id), host, port, directory_id })
    }
}

impl FirstVoters {
    /// Parses the value of `--initial-controllers`.
    ///
    /// # Errors
    /// The list is empty or malformed, or repeats a node id or a directory id.
    pub fn initial(list: &str) -> Result<Self, String> {
        let texts = list.split(',').map(str::trim).filter(|text| !text.is_empty());
        let mut controllers: Vec<InitialController> = Vec::new();
        for text in texts {
            let new: InitialController = text.parse()?;
            let is_duplicate = |known: &InitialController| {
                known.id == new.id || known.directory_id == new.directory_id
            };
            if controllers.iter().any(is_duplicate) {
                let message = "duplicate node id or directory id";
                return Err(format!("invalid initial controller '{text}': {message}"));
            }
            controllers.push(new);
        }
        if controllers.is_empty() {
            return Err("--initial-controllers is empty".to_owned());
        }
        Ok(Self::Initial(controllers))
    }

    /// Whether node `id`, which is being formatted, is the only voter.
    pub(super) fn is_only(&self, id: BrokerId) -> bool {
        match self {
            Self::Standalone => true,
            Self::Initial(controllers) => controllers.iter().all(|controller| controller.id == id),
            Self::Configured | Self::Others => false,
        }
    }

    /// The entry of `--initial-controllers` for node `id`, if there is one.
    #[must_use]
    pub fn named(&self, id: BrokerId) -> Option<&InitialController> {
        match self {
            Self::Initial(controllers) => controllers.iter().find(|controller| controller.id == id),
            Self::Configured | Self::Standalone | Self::Others => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDS: [&str; 2] = ["JEXY6aqzQY-32P5TStzaFg", "MvDxzVmcRsaTz33bUuRU6A"];

    #[test]
    fn a_list_names_nodes_addresses_and_directories() {
        let [first, second] = IDS;
        let list = format!("1@localhost:9093:{first}, 2@[::1]:9094:{second},");
        let voters = FirstVoters::initial(&list).unwrap();
        let found = voters.named(BrokerId(2)).unwrap();
        assert_eq!((found.host.as_str(), found.port), ("::1", 9094));
        assert_eq!(found.directory_id.to_string(), second);
        assert_eq!(voters.named(BrokerId(1)).unwrap().host, "localhost");
        assert_eq!(voters.named(BrokerId(3)), None);
    }

    #[test]
    fn an_invalid_list_is_rejected_with_the_reason() {
        let [first, second] = IDS;
        for (list, reason) in [
            (String::new(), "is empty"),
            (format!("1-h:9093:{first}"), "the @ is missing"),
            (format!("x@h:9093:{first}"), "the node id is not"),
            (format!("-1@h:9093:{first}"), "the node id is not"),
            ("1@h:9093".to_owned(), "is missing"),
            (format!("1@:9093:{first}"), "the host is missing"),
            (format!("1@h:99999:{first}"), "the port"),
            ("1@h:9093:abc".to_owned(), "the directory id"),
            (format!("1@h:1:{first},1@h:2:{second}"), "duplicate"),
            (format!("1@h:1:{first},2@h:2:{first}"), "duplicate"),
        ] {
            let error = FirstVoters::initial(&list).unwrap_err();
            assert!(error.contains(reason), "{list}: {error}");
        }
    }
}
