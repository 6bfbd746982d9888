//! Runs every subcommand that a message advises. A pasted command changes only what its message is about, although
//! the shell's default profile selects another cluster.

mod nodes;
mod shell;
#[path = "../../../../commands/src/args/advised_commands/source.rs"]
mod source;
mod state;

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ottla_client::text::shell_word;
use ottla_protocol::messages::InitProducerIdRequest;
use serde_json::{Value, json};

use self::shell::{SELECTOR, Shell};
use super::administration::{log_in, secured};
use super::{AUTHORIZER, Node};
use crate::support::ports::free_ports;
use crate::support::{call_at, txn, until};

/// Names that a shell or the option parser would misread.
const USER: &str = "--allow-loss 'a' $(b) `ottla top`";
const GROUP: &str = "-g; \"x\" *";
const TOPIC: &str = "--dry-run";
const SUBJECT: &str = "-s 'x' $y";

/// The steps share one cluster, whose topic `orders`, group `readers` and user `alice` no command may change.
#[test]
fn every_advised_subcommand_runs_and_changes_only_its_subject() {
    let shell = Shell::start();
    follow_topic_advice(&shell);
    follow_config_advice(&shell);
    follow_restore_advice(&shell);
    follow_group_advice(&shell);
    follow_dead_letter_advice(&shell);
    follow_transaction_advice(&shell);
    follow_access_advice(&shell);
    follow_quota_and_profile_advice(&shell);
    follow_diagnostic_advice(&shell);
    follow_remote_storage_advice(&shell);
    let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
    let source = Node::start(
        "advice-source",
        &[
            AUTHORIZER,
            "allow.everyone.if.no.acl.found=true",
            &format!("ottla.schema.registry.listener={registry}"),
        ],
    );
    follow_schema_advice(&shell, &source, &registry);
    follow_mirror_advice(&shell, &source);
    nodes::follow_storage_advice(&shell, source);
    nodes::follow_controller_advice(&shell);
    nodes::follow_broker_advice(&shell);
    assert_eq!(shell.missing_runs(), BTreeSet::new(), "run these advised subcommands in this test");
}

#[test]
fn the_console_and_a_node_name_the_cluster_in_their_commands() {
    let node = secured("console-advice", &[]);
    let command = log_in(&node, "root").get("session")["command"].as_str().unwrap().to_owned();
    assert!(command.starts_with("ottla -b 127.0.0.1:"), "{command}");
    let why = format!("`{command} acl why User:alice describe cluster`");
    log_in(&node, "alice").fails("GET acls", &Value::Null, 403, &why);
    let rejected = node.run(&["topic", "create", "m", "-c", "ottla.mirror.state=active"], "");
    assert!(
        rejected.err.contains(&format!("`ottla -b {} mirror run`", node.broker)),
        "{}",
        rejected.err
    );
}

#[test]
fn the_log_and_the_registry_advise_complete_commands_after_a_denial() {
    let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
    let node = secured("denial-advice", &[&format!("ottla.schema.registry.listener={registry}")]);
    let clients = node.process.logged(" CLIENT ", ',');
    let login = "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
                 sasl.username=alice\nsasl.password=pw\n";
    std::fs::write(node.home.join("alice"), login).unwrap();
    let as_alice =
        |words: &[&str]| node.run(&[&["-b", &clients, "-C", "alice"], words].concat(), "").err;

    as_alice(&["topic", "consume", "orders"]);
    until("the log names the denial", || node.log().contains("acl why"));
    assert!(node.log().contains(&format!("`ottla -b {clients} acl why`")), "{}", node.log());

    let get = || as_alice(&["schema", "get", "a -b", "--registry", &registry]);
    until("the registry", || get().contains("acl why"));
    let why = format!("`ottla -b {clients} -C alice acl why User:alice describe topic 'a -b'`");
    assert!(get().contains(&why), "{}", get());
}

/// The lines of a topic's state.
fn topic(name: &str) -> [String; 2] {
    [format!("topic {name} "), format!("replicas of {name}-")]
}

fn follow_topic_advice(shell: &Shell) {
    let missing = shell.output(&["topic", "produce", "--", TOPIC, "v"]);
    shell.printed(&missing, "topic list").shows("orders");
    let [settings, replicas] = topic(TOPIC);
    shell.printed(&missing, "topic create").changes(&[&settings, &replicas]);
    // A restore suspends the retention of records that expire within a day.
    let written = SystemTime::now() - Duration::from_hours(6 * 24 + 12);
    let old = json!({"value": "old", "timestamp": written.duration_since(UNIX_EPOCH).unwrap().as_millis()});
    shell.write("records", &format!("{old}\n{old}\n{old}\n"));
    shell.script(&format!(
        "ottla -b {} topic produce -i json -- {TOPIC} < records",
        shell.node.broker
    ));
    shell.in_source("topic describe").and(&format!("-- {TOPIC}")).shows(TOPIC);
    let trim = shell.in_source("topic trim-prefix --offset {offset} -p {} --execute -- {copy}");
    trim.with("{offset}", "1").with("{}", "0").with("{copy}", TOPIC).changes(&[&settings]);
}

fn follow_config_advice(shell: &Shell) {
    let unknown = shell.output(&["config", "get", "topic", "--", TOPIC, "nothing"]);
    let list = shell.printed(&unknown, "config list");
    list.with("TYPE NAME --all", &format!("--all topic -- {TOPIC}")).shows("retention.ms");
    shell.ok(&[
        "config",
        "set",
        "broker",
        "default",
        "max.connections=999",
        "log.cleaner.threads=1",
    ]);
    let unset = shell.in_source("config unset broker default {key}");
    unset
        .with("{key}", "max.connections")
        .changes(&["broker  max.connections=", "broker 1 max.connections="]);
}

fn follow_restore_advice(shell: &Shell) {
    let [settings, replicas] = topic(TOPIC);
    shell.ok(&[
        "group",
        "reset",
        "--topic=--dry-run",
        "--to",
        "earliest",
        "--execute",
        "--",
        GROUP,
    ]);
    let backup = shell.in_source("topic backup --to DIRECTORY -- {}");
    backup.with("DIRECTORY", "'back up'").with("{}", TOPIC).changes(&["file back up/"]);
    let group = format!("group {GROUP} ");
    let delete = shell.in_source("topic delete --if-exists --allow-loss -- {name}");
    delete.with("{name}", TOPIC).changes(&[&settings, &replicas, &group]);

    // The restore omits the offsets of a group with a member.
    shell.ok(&["topic", "create", "other"]);
    let consume = format!("topic consume other --follow --group={}", shell_word(GROUP));
    let mut member = shell.spawn(&format!("ottla -b {} {consume}", shell.node.broker));
    until("the member", || shell.output(&["group", "describe", "--", GROUP]).contains("Stable"));
    let restored =
        shell.ok(&["topic", "restore", "--from", "back up", "--allow-incomplete", "--", TOPIC]);
    member.stop();
    shell.printed(&restored, "topic restore").changes(&[&group]);
    shell.printed(&restored, "topic alter").changes(&[&format!("{settings}retention.ms=")]);
}

fn follow_group_advice(shell: &Shell) {
    let group = format!("-- {}", shell_word(GROUP));
    shell.printed(&shell.output(&["group", "describe", "nobody"]), "group list").shows(GROUP);
    shell.in_source("group describe").and(&group).shows(TOPIC);
    let lag = shell.in_source("group lag").and(&group).shows(TOPIC);
    shell.printed(&lag.replace(": ottla ", "\nottla "), "topic consume").shows("old");
    let options = format!("--topic={TOPIC}:0 --to offset:2 --execute");
    let reset = shell.in_source("group reset {options} {}").with("{options}", &options);
    reset.with("{}", &group).changes(&[&format!("group {GROUP} {TOPIC}-0 ")]);

    let workers = "-w 'x'";
    shell.script(&format!(
        "ottla kafka-share-groups {} --reset-offsets --group={} --topic={TOPIC} --topic=orders --to-latest --execute",
        shell.tool_selection(),
        shell_word(workers)
    ));
    let rejected = shell.output(&["group", "delete", "--topic=--dry-run", "--", workers]);
    shell
        .printed(&rejected, "kafka-share-groups")
        .changes(&[&format!("group {workers} {TOPIC}-0 ")]);
}

fn follow_dead_letter_advice(shell: &Shell) {
    let setting = "errors.deadletterqueue.topic.name=-dead";
    let advice = || shell.output(&["config", "set", "group", "--", GROUP, setting]);
    let [settings, replicas] = topic("-dead");
    shell.printed(&advice(), "topic create").changes(&[&settings, &replicas]);
    for (key, wrong) in
        [("errors.deadletterqueue.group.enable", "false"), ("cleanup.policy", "compact")]
    {
        shell.ok(&["config", "set", "topic", "--", "-dead", &format!("{key}={wrong}")]);
        shell.printed(&advice(), "config set").changes(&[&format!("{settings}{key}=")]);
    }
    shell.ok(&["topic", "produce", "--", "-dead", "letter"]);
    let redrive = shell.in_source("topic redrive").and("--to other -- -dead");
    redrive.changes(&["topic other has the offsets", "group ottla-redrive-"]);
}

fn follow_transaction_advice(shell: &Shell) {
    // No coordinator knows this producer, so its transaction hangs.
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    let mut producer = (-1, -1);
    until("a producer id", || {
        let response = call_at(&shell.node.broker, 4, &request);
        producer = (response.producer_id, response.producer_epoch);
        response.error_code == 0
    });
    txn::write_at(&shell.node.broker, "forgotten", producer, TOPIC);
    shell.in_source("txn list --hanging").shows(TOPIC);
    let rejected = shell.output(&["txn", "abort", "--start-offset", "7", "--", "--dry-run:0"]);
    shell.printed(&rejected, "txn producers").shows(&producer.0.to_string());
    let abort = shell.in_source("txn abort {arguments}");
    let abort = abort.with("{arguments}", &format!("--start-offset 2 -- {TOPIC}:0"));
    abort.changes(&[&format!("topic {TOPIC} has the offsets")]);
}

fn follow_access_advice(shell: &Shell) {
    let (acl, user) = (format!("acl User:{USER} "), format!("user {USER} "));
    let why = || shell.output(&["acl", "why", "--literal", "--", USER, "read", "group", GROUP]);
    shell.printed(&why(), "acl add").changes(&[&acl]);
    let other =
        shell.output(&["acl", "why", "--", USER, "read", "group", &GROUP.replace('*', "b")]);
    assert!(other.contains("may not"), "the name became a prefix: {other}");
    shell.ok(&["acl", "add", "--deny", "--literal", "--", USER, "read", "group", GROUP]);
    shell.printed(&why(), "acl remove").changes(&[&acl]);

    shell.ok(&["user", "add", "--", USER]);
    let warning = shell.output(&["user", "add", "-m", "SCRAM-SHA-512", "--", USER]);
    let removed = shell.printed(&warning, "user remove").changes(&[&user]);
    shell.printed(&removed, "acl list").shows(GROUP);
    shell.printed(&warning, "user add").changes(&[&user]);
    shell.printed(&shell.output(&["user", "remove", "nobody"]), "user list").shows(USER);

    // The commands of the console and of a node's log leave the credentials to the user.
    let with_credentials = format!("-C {} acl why", shell_word(SELECTOR));
    let (_, denied) = log_in(&shell.node, USER).call(&format!("GET topics/{TOPIC}"), &Value::Null);
    let why = shell.printed(denied["error"].as_str().unwrap(), "acl why");
    why.with("acl why", &with_credentials).shows(&format!("{USER} may not describe topic {TOPIC}"));

    let tokens = format!("ottla kafka-delegation-tokens {}", shell.tool_selection());
    let owner = shell_word(&format!("User:{USER}")).into_owned();
    shell.script(&format!("{tokens} --create --max-life-time-period -1 --owner-principal {owner}"));
    let warning = shell.output(&["user", "add", "--", USER]);
    shell.printed(&warning, "kafka-delegation-tokens").shows(USER);
}

fn follow_quota_and_profile_advice(shell: &Shell) {
    let configs = format!("ottla kafka-configs {} --alter", shell.tool_selection());
    let rate = "--add-config producer_byte_rate=1000000000 --entity-type clients";
    shell.script(&format!(
        "{configs} {rate} --entity-name default && {configs} {rate} --entity-name other"
    ));
    shell.in_source("quota list").shows("producer_byte_rate");
    let rejected =
        shell.output(&["quota", "unset", "--client-id", "default", "producer_byte_rate"]);
    let unset = shell.printed(&rejected, "kafka-configs").with("KEY", "producer_byte_rate");
    unset.with("TYPE", "clients").changes(&[r#"quota [("client-id", Some("default"))]"#]);

    let missing = shell.script("! ottla --profile staging topic list");
    shell.printed(&missing, "profile list").shows("production");
    shell.write(".config/ottla/profiles/staging.properties", "");
    let incomplete = shell.script("! ottla --profile staging topic list");
    let set = shell.printed(&incomplete, "profile set").with("HOST:PORT", &shell.node.broker);
    set.changes(&["file .config/ottla/profiles/staging."]);
}

fn follow_diagnostic_advice(shell: &Shell) {
    let id = shell.node.process.logged("of cluster ", ' ');
    shell.in_source("cluster info").shows(&id);
    shell.in_source("cluster health").shows("1 broker");
    shell.in_source("doctor").and(&format!("--admin {}", shell.node.admin)).shows(&shell.clients);
    let top = shell.in_source("top").and(&format!("--once --admin {}", shell.node.admin));
    top.and(&format!("-C {}", shell_word(SELECTOR))).shows(&id);
}

fn follow_remote_storage_advice(shell: &Shell) {
    let settings = ["-c", "remote.storage.enable=true", "-c", "segment.ms=1"];
    shell.ok(&[&["topic", "create"], &settings[..], &["--", "-t"]].concat());
    for value in ["remote", "local"] {
        shell.ok(&["topic", "produce", "--", "-t", value]);
    }
    shell.write(
        "store.properties",
        &format!("ottla.remote.storage.url={}\n", shell.store.display()),
    );
    let store = format!("--url {}", shell.store.display());
    until("the upload", || shell.script(&format!("ottla remote list {store}")).contains("-t "));
    shell.in_source("remote list").and(&store).shows("-t ");
    shell.in_source("remote verify").and(&store).shows("Checked 1 segment(s)");
    shell.in_source("remote strays").and(&store).shows("REASON");
    let dry_run = ["remote", "restore", "--as=-t-later", "--history=latest", "--dry-run"];
    let url = format!("--url={}", shell.store.display());
    until("the catalog", || shell.run(&[&dry_run[..], &[&url, "--", "-t"]].concat()).code == 0);
    let restore = shell.in_source("remote restore --as={copy} {} --config FILE -- {name}");
    let restore =
        restore.with("{copy}", "-t-later").with("{name}", "-t").with("{}", "--history latest");
    let [settings, replicas] = topic("-t-later");
    restore.with("--config FILE", &store).changes(&[&settings, &replicas]);
}

fn follow_schema_advice(shell: &Shell, source: &Node, source_registry: &str) {
    let (operand, subject) = (format!("-- {}", shell_word(SUBJECT)), format!("subject {SUBJECT} "));
    shell.write("int.avsc", "\"int\"");
    shell.ok(&["schema", "register", "bystander", "int.avsc"]);
    for (name, schema) in [("bystander", "\"int\""), ("imported", "\"long\"")] {
        let register =
            ["schema", "register", name, "-", "-t", "avro", "--registry", source_registry];
        until("the source's registry", || source.run(&register, schema).code == 0);
    }
    let import = shell.in_source("schema import").and(&format!("--from http://{source_registry}"));
    import.changes(&["subject imported "]);
    shell.in_source("schema register").and(&format!("{operand} int.avsc")).changes(&[&subject]);
    let config = shell.in_source("schema config --validate-new-schemas false{scope}");
    config.with("{scope}", &format!(" {operand}")).changes(&[&subject]);
    let mode = shell.in_source("schema mode{}").with("{}", " --set readonly");
    mode.and(&operand).changes(&[&subject]);

    let consume = ["topic", "consume", "orders", "--value-schema", "missing"];
    shell.printed(&shell.output(&consume), "schema list").shows(SUBJECT);
    let elsewhere = shell.output(&[&consume[..], &["--registry", source_registry]].concat());
    let listed = shell.printed(&elsewhere, "schema list").shows("imported");
    assert!(!listed.contains(SUBJECT), "the command lost its registry: {elsewhere}");
    let with_password = format!("http://user:secret@{source_registry}");
    let elsewhere = shell.output(&[&consume[..], &["--registry", &with_password]].concat());
    assert!(elsewhere.contains("schema list --registry URL`"), "{elsewhere}");
}

fn follow_mirror_advice(shell: &Shell, source: &Node) {
    source.ok(&["topic", "create", "--", "-m"]);
    source.ok(&["topic", "produce", "--", "-m", "copied"]);
    let source_before = state::of_cluster(&source.broker);
    let from = format!("--from {}", source.broker);
    let rejected = shell.output(&["topic", "create", "m", "-c", "ottla.mirror.state=active"]);
    let [settings, replicas] = topic("-m");
    let run = shell.printed(&rejected, "mirror run").and(&format!("{from} -- -m"));
    run.observe(&[&settings, &replicas], |line| {
        let mut mirror = shell.spawn(line);
        until("the copy", || shell.output(&["topic", "consume", "--", "-m"]).contains("copied"));
        until("the status", || shell.run(&["mirror", "status"]).code == 0);
        shell.in_source("mirror status").shows("-m");
        let verify = shell.in_source("mirror verify{} {}");
        verify.with("{} {}", &format!(" {from} -- -m")).shows("-m");
        mirror.stop();
    });
    shell.in_source("mirror promote --force {name}").with("{name}", "-- -m").changes(&[&settings]);
    assert_eq!(state::of_cluster(&source.broker), source_before);
}
