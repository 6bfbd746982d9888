//! One sample of a cluster, read from a node's console.
//!
//! The rows stay JSON: a node of another release may omit a field, and a missing value must not become 0.

use ottla_console::api::Page;
use serde_json::{Value, from_value};

use crate::failure::{Outcome, failed};
use crate::io::output::array;
use crate::shared::admin_listener::Admin;

/// The most rows of each list, which is the console's largest page.
const ROWS_MAX: usize = 500;
/// The most clients in JSON and YAML output.
const JSON_CLIENTS_MAX: usize = 5;

/// The first rows of a list, or the reason why it is unavailable.
pub(super) type List = Result<Page<Value>, String>;

#[derive(Debug)]
pub(super) struct Snapshot {
    pub(super) overview: Value,
    /// The topics with the highest produce rates.
    pub(super) topics: List,
    /// The groups with the highest lag.
    pub(super) groups: List,
    /// The connections with the most traffic since they opened.
    pub(super) connections: List,
    /// The clients with the highest current rates.
    pub(super) clients: List,
    /// The nodes whose traffic `clients` lacks.
    pub(super) unrated_nodes: Vec<Value>,
}

impl Snapshot {
    pub(super) fn fetch(console: &mut Admin) -> Outcome<Self> {
        let overview = console.view("overview")?;
        if !overview.get("cluster").is_some_and(Value::is_string) {
            return Err(failed("the server is not an Ottla console"));
        }
        // A list may fail alone: for example, only the clients need the Describe permission on the cluster.
        let mut view = |name: &str, order: &str| {
            console
                .view(&format!("{name}?sort={order}&limit={ROWS_MAX}"))
                .map_err(|failure| failure.to_string())
        };
        let list =
            |page: Result<Value, String>| from_value(page?).map_err(|error| error.to_string());
        let (topics, groups) = (list(view("topics", "bytes_in")), list(view("groups", "lag")));
        let connections = list(view("clients", "traffic"));
        let rates = view("clients/rates", "traffic");
        let unrated_nodes =
            rates.as_ref().map(|page| array(page, "silent").to_vec()).unwrap_or_default();
        Ok(Self { overview, topics, groups, connections, clients: list(rates), unrated_nodes })
    }

    /// The node's own overview, with all its fields whichever release it runs, and the busiest clients.
    pub(super) fn to_json(&self) -> Value {
        let mut overview = self.overview.clone();
        let first = |list: &List| -> Option<Vec<_>> {
            Some(list.as_ref().ok()?.rows.iter().take(JSON_CLIENTS_MAX).cloned().collect())
        };
        if let Some(fields) = overview.as_object_mut() {
            fields.insert("clients".to_owned(), first(&self.connections).into());
            fields.insert("client_rates".to_owned(), first(&self.clients).into());
        }
        overview
    }

    pub(super) fn nodes(&self) -> &[Value] {
        array(&self.overview, "nodes")
    }

    /// The nodes that sent no report, because they are down, silent or not Ottla. Sums omit their share.
    pub(super) fn unreported_nodes(&self) -> impl Iterator<Item = &Value> {
        self.nodes().iter().filter(|node| node.get("version").is_none_or(Value::is_null))
    }

    /// The partitions of `__consumer_offsets` that are offline or loading. No list has their groups.
    pub(super) fn unavailable_coordinators(&self) -> u64 {
        self.overview.get("unavailable_coordinators").and_then(Value::as_u64).unwrap_or(0)
    }

    /// Whether a connection comes from another node, such as a replica fetcher. Ottla uses the node id as
    /// `client.id`, and Kafka `broker-ID-fetcher-N`. Any client can choose such an id, so this only sorts rows.
    pub(super) fn is_inter_broker(&self, client: &Value) -> bool {
        let name = client.get("client_id").and_then(Value::as_str).unwrap_or_default();
        let fetcher = name.strip_prefix("broker-").and_then(|rest| rest.split_once("-fetcher-"));
        let id = fetcher.map_or(name, |(id, _)| id).parse::<i64>().ok();
        id.is_some() && self.nodes().iter().any(|node| node.get("id").and_then(Value::as_i64) == id)
    }
}
