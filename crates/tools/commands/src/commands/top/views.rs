//! The contents of each view, independent of the terminal's size.

use serde_json::Value;

use super::snapshot::{List, Snapshot};
use super::table::{Cell, Table};
use crate::client::text::escape;
use crate::io::output::{array, cell};

/// The lists, in the order of their keys after the overview's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum View {
    Nodes,
    Topics,
    Groups,
    Clients,
}

/// A view's table, with a remark on what it leaves out.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) table: Table,
    pub(super) remark: Option<String>,
}

impl View {
    pub(super) const ALL: [Self; 4] = [Self::Nodes, Self::Topics, Self::Groups, Self::Clients];

    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Nodes => "Nodes",
            Self::Topics => "Topics",
            Self::Groups => "Groups",
            Self::Clients => "Clients",
        }
    }

    /// The headings, and how many of them the overview shows.
    pub(super) const fn headings(self) -> (&'static [&'static str], usize) {
        match self {
            Self::Nodes => (
                &[
                    "NODE",
                    "STATE",
                    "LEADERS",
                    "CPU",
                    "REQUESTS/S",
                    "MEMORY",
                    "DISK-FREE",
                    "CONNECTIONS",
                    "RACK",
                ],
                7,
            ),
            Self::Topics => {
                (&["TOPIC", "RECORDS/S", "IN", "OUT", "SIZE", "PARTITIONS", "OFFLINE"], 4)
            }
            Self::Groups => (&["GROUP", "STATE", "LAG", "TYPE", "MEMBERS"], 3),
            Self::Clients => (
                &["CLIENT", "USER", "SENDS", "RECEIVES", "REQUESTS/S", "TOPICS", "HOSTS", "ERROR"],
                6,
            ),
        }
    }

    /// All rows and columns.
    pub(super) fn full(self, snapshot: &Snapshot, with_inter_broker: bool) -> Listing {
        let rows = |list: &'_ List| list.as_ref().map(|page| page.rows.clone()).unwrap_or_default();
        let (mut rows, mut remark) = match self {
            Self::Nodes => (snapshot.nodes().to_vec(), None),
            Self::Topics => (rows(&snapshot.topics), remark(&snapshot.topics, "produce rate")),
            Self::Groups => (rows(&snapshot.groups), remark(&snapshot.groups, "lag")),
            Self::Clients => (rows(&snapshot.clients), remark(&snapshot.clients, "current rate")),
        };
        if self == Self::Clients && !with_inter_broker {
            let count = rows.extract_if(.., |client| snapshot.is_inter_broker(client)).count();
            let hidden = (count > 0).then(|| format!("{count} inter-broker connection(s) hidden"));
            remark = remark.into_iter().chain(hidden).reduce(|a, b| format!("{a}; {b}"));
        }
        if self == Self::Clients && !snapshot.unrated_nodes.is_empty() {
            let ids: Vec<_> = snapshot.unrated_nodes.iter().map(|id| cell(Some(id))).collect();
            let missing = format!("no rates from node {}", ids.join(", "));
            remark = remark.into_iter().chain([missing]).reduce(|a, b| format!("{a}; {b}"));
        }
        if self == Self::Groups {
            let unavailable = snapshot.unavailable_coordinators();
            let missing = (unavailable > 0).then(|| missing_groups(unavailable));
            remark = missing.into_iter().chain(remark).reduce(|a, b| format!("{a}; {b}"));
        }
        Listing { table: self.table(snapshot, &rows), remark }
    }

    /// The overview's part: the main columns, and only the rows that need attention or have traffic.
    pub(super) fn summary(self, snapshot: &Snapshot) -> Listing {
        let mut listing = match (self, &snapshot.groups) {
            (Self::Nodes, _) => {
                let mut nodes = snapshot.nodes().to_vec();
                nodes.sort_by_key(|node| node_state(node, snapshot) == Some("up"));
                Listing { table: self.table(snapshot, &nodes), remark: None }
            }
            (Self::Topics, _) => {
                let table = self.table(snapshot, array(&snapshot.overview, "busiest"));
                Listing { table, remark: None }
            }
            (Self::Groups, groups) => {
                let all = groups.as_ref().map_or(array(&snapshot.overview, "behind"), |p| &p.rows);
                let lags = |group: &&Value| number(group, "lag") != Some(0.0) || is_partial(group);
                let lagging: Vec<_> = all.iter().filter(lags).cloned().collect();
                Listing { table: self.table(snapshot, &lagging), remark: None }
            }
            (Self::Clients, _) => self.full(snapshot, false),
        };
        listing.table.headings.truncate(self.headings().1);
        listing
    }

    fn table(self, snapshot: &Snapshot, rows: &[Value]) -> Table {
        let gaps = Gaps::of(snapshot);
        let row = |row: &Value| match self {
            Self::Nodes => node_row(row, snapshot),
            Self::Topics => topic_row(row, gaps),
            Self::Groups => group_row(row),
            Self::Clients => client_row(row, snapshot.is_inter_broker(row)),
        };
        let headings = self.headings().0.iter().map(|heading| (*heading).to_owned()).collect();
        Table { headings, rows: rows.iter().map(row).collect() }
    }
}

/// Which sums over the nodes lack a term.
#[derive(Debug, Clone, Copy)]
struct Gaps {
    sizes: bool,
    /// A node that is down serves no traffic, so rates are complete without it.
    rates: bool,
}

impl Gaps {
    fn of(snapshot: &Snapshot) -> Self {
        Self {
            sizes: snapshot.unreported_nodes().next().is_some(),
            rates: snapshot.unreported_nodes().any(|node| text(node, "state") != Some("down")),
        }
    }
}

/// The cluster's totals, and its traffic.
pub(super) fn totals(snapshot: &Snapshot) -> [String; 2] {
    let (overview, gaps) = (&snapshot.overview, Gaps::of(snapshot));
    let field = |name| cell(overview.get(name));
    let up = snapshot.nodes().iter().filter(|node| text(node, "state") == Some("up")).count();
    let brokers = match snapshot.nodes().len() {
        all if up < all => format!("{up} of {all} brokers up"),
        _ => format!("{} brokers", field("brokers")),
    };
    let lacks_groups = gaps.rates || snapshot.unavailable_coordinators() > 0;
    let groups = Cell::sum(number(overview, "groups"), lacks_groups, whole);
    let [records, bytes_in, bytes_out] =
        rates(overview.get("traffic").unwrap_or(&Value::Null), gaps);
    [
        format!(
            "Cluster {}: {brokers}, {} topics, {} groups.",
            field("cluster"),
            field("topics"),
            groups.as_str()
        ),
        format!(
            "In {}, {} records/s; out {}",
            bytes_in.as_str(),
            records.as_str(),
            bytes_out.as_str()
        ),
    ]
}

/// The health issues, and what the sample lacks. Critical issues come first, each with its effects, and those of clients last.
pub(super) fn issues(snapshot: &Snapshot) -> Vec<String> {
    let is = |issue: &Value, field| issue.get(field) == Some(&Value::Bool(true));
    let all = array(&snapshot.overview, "marks");
    let cause_of = |issue: &Value| usize::try_from(issue.get("effect_of")?.as_u64()?).ok();
    let mut issues: Vec<_> = all.iter().enumerate().collect();
    issues.retain(|(_, issue)| issue.get("repeats").is_none_or(Value::is_null));
    issues.sort_by_key(|(at, issue)| {
        let cause = cause_of(issue).unwrap_or(*at);
        let is_critical = all.get(cause).is_some_and(|cause| is(cause, "grave"));
        (is(issue, "about_client"), !is_critical, cause, cause != *at)
    });
    let line = |(_, issue): (usize, &Value)| {
        let sign = match (is(issue, "about_client"), is(issue, "grave")) {
            (true, _) => "- client:",
            (_, true) => "X",
            _ => "!",
        };
        let indent = if cause_of(issue).is_some() { "  " } else { "" };
        // The sentence includes the remedy, but not the node of a node-local issue.
        let node = number(issue, "node").map(|id| format!("node {id:.0}: ")).unwrap_or_default();
        format!("{indent}{sign} {node}{}", escape(text(issue, "sentence").unwrap_or_default()))
    };
    let mut lines: Vec<_> = issues.into_iter().map(line).collect();
    let cordoned = array(&snapshot.overview, "cordoned_brokers").iter();
    lines.extend(
        cordoned.map(|id| {
            format!("! broker {} is cordoned and receives no new replicas", cell(Some(id)))
        }),
    );
    if snapshot.overview.get("may_see_nodes") == Some(&Value::Bool(false)) {
        lines
            .push("? Health is unknown: it requires the Describe permission on the cluster".into());
    }
    let unreported: Vec<_> = snapshot.unreported_nodes().map(|node| cell(node.get("id"))).collect();
    if !unreported.is_empty() {
        let ids = unreported.join(", ");
        lines.push(format!("? Totals and lists may be incomplete: no report from node {ids}"));
    }
    let unavailable = snapshot.unavailable_coordinators();
    if unavailable > 0 {
        lines.push(format!("? {}", missing_groups(unavailable)));
    }
    lines
}

fn missing_groups(unavailable: u64) -> String {
    format!("Groups may be missing: {unavailable} coordinator partition(s) are unavailable")
}

fn remark(list: &List, order: &str) -> Option<String> {
    match list {
        Err(why) => Some(format!("unavailable: {}", Cell::text(Some(why)).as_str())),
        Ok(page) => (page.rows.len() < page.total)
            .then(|| format!("the top {} of {} by {order}", page.rows.len(), page.total)),
    }
}

/// A node's state; `cordoned` replaces only `up`.
fn node_state<'a>(node: &'a Value, snapshot: &Snapshot) -> Option<&'a str> {
    let is_cordoned =
        node.get("id").is_some_and(|id| array(&snapshot.overview, "cordoned_brokers").contains(id));
    text(node, "state").map(|state| if state == "up" && is_cordoned { "cordoned" } else { state })
}

fn node_row(node: &Value, snapshot: &Snapshot) -> Vec<Cell> {
    // A node reports 0 if it cannot read its memory usage.
    let memory = node.get("process").and_then(|process| number(process, "resident_bytes"));
    let measured = array(node, "directories").iter().filter(|it| number(it, "size") > Some(0.0));
    vec![
        Cell::number(number(node, "id"), whole),
        Cell::text(node_state(node, snapshot)),
        Cell::number(number(node, "leads"), whole),
        Cell::number(number(node, "cpu"), |cores| format!("{:.1} %", cores * 100.0)),
        Cell::number(number(node, "requests"), whole),
        Cell::number(memory.filter(|bytes| *bytes > 0.0), size),
        Cell::number(
            measured.filter_map(|directory| number(directory, "free")).reduce(f64::min),
            size,
        ),
        Cell::number(number(node, "connections"), whole),
        Cell::text(text(node, "rack")),
    ]
}

fn topic_row(topic: &Value, gaps: Gaps) -> Vec<Cell> {
    let [records, bytes_in, bytes_out] = rates(topic, gaps);
    vec![
        Cell::text(text(topic, "name")),
        records,
        bytes_in,
        bytes_out,
        Cell::sum(number(topic, "bytes"), gaps.sizes, size),
        Cell::number(number(topic, "partitions"), whole),
        Cell::number(number(topic, "leaderless"), whole),
    ]
}

fn group_row(group: &Value) -> Vec<Cell> {
    vec![
        Cell::text(text(group, "id")),
        Cell::text(text(group, "state")),
        Cell::sum(number(group, "lag"), is_partial(group), whole),
        Cell::text(text(group, "kind")),
        Cell::number(number(group, "members"), whole),
    ]
}

fn client_row(client: &Value, is_inter_broker: bool) -> Vec<Cell> {
    let suffix = if is_inter_broker { " (broker)" } else { "" };
    let name = text(client, "client_id").map(|name| format!("{name}{suffix}"));
    let rate = |field| Cell::number(number(client, field), |rate| size(rate) + "/s");
    let list = |field| {
        let items: Vec<_> = array(client, field).iter().filter_map(Value::as_str).collect();
        Cell::text(Some(items.join(",").as_str()))
    };
    vec![
        Cell::text(name.as_deref()),
        Cell::text(text(client, "user").map(|user| user.strip_prefix("User:").unwrap_or(user))),
        // The node counts from the broker's side, and the table shows the client's.
        rate("bytes_in"),
        rate("bytes_out"),
        Cell::number(number(client, "request_rate"), whole),
        list("topics"),
        list("hosts"),
        Cell::text(text(client, "error")),
    ]
}

/// Records in, bytes in and bytes out.
fn rates(traffic: &Value, gaps: Gaps) -> [Cell; 3] {
    let bytes = |name| Cell::sum(number(traffic, name), gaps.rates, |rate| size(rate) + "/s");
    let records = Cell::sum(number(traffic, "records_in"), gaps.rates, whole);
    [records, bytes("bytes_in"), bytes("bytes_out")]
}

/// Whether a group's lag leaves out partitions.
fn is_partial(group: &Value) -> bool {
    number(group, "unknown").is_some_and(|partitions| partitions > 0.0)
}

fn text<'a>(row: &'a Value, field: &str) -> Option<&'a str> {
    row.get(field)?.as_str()
}

fn number(row: &Value, field: &str) -> Option<f64> {
    row.get(field)?.as_f64()
}

fn whole(number: f64) -> String {
    format!("{number:.0}")
}

fn size(mut number: f64) -> String {
    for unit in ["B", "KiB", "MiB", "GiB"] {
        if number < 1024.0 {
            return format!("{number:.0} {unit}");
        }
        number /= 1024.0;
    }
    format!("{number:.1} TiB")
}
