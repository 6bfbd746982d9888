//! Every command of the binary against a node.

use crate::support::{OTTLA, fails, fresh, json, node, ok, ok_with, run, scratch};
use serde_json::{Value, json};

#[test]
fn a_topic_is_created_described_altered_and_deleted() {
    let topic = fresh("life");
    ok(&format!("topic create {topic} -p 2 -c retention.ms=3600000"));
    let listed = json(&format!("topic list {topic}"));
    let want = json!({
        "topic": topic, "partitions": 2, "replicas": 1, "state": "ok", "records": 0, "size_bytes": 0,
    });
    assert_eq!(listed, json!([want]));
    ok(&format!("topic alter {topic} -p 3 -c cleanup.policy=compact -u retention.ms"));
    let described = json(&format!("topic describe {topic}"));
    assert_eq!(described[0]["settings"], json!({"cleanup.policy": "compact"}));
    assert_eq!(described[0]["partitions"].as_array().unwrap().len(), 3);
    assert_eq!(described[0]["partitions"][2]["end_offset"], 0);
    assert_eq!(fails(&format!("topic create {topic}")).0, 1);
    ok(&format!("topic create {topic} --if-not-exists"));
    ok(&format!("topic delete {topic}"));
    let (code, error) = fails(&format!("topic describe {topic}"));
    assert_eq!(code, 4);
    assert!(
        error.contains(&format!(
            "{topic} does not exist; run `ottla -b {} topic list`",
            node().address
        )),
        "{error}"
    );
    assert_eq!(fails(&format!("topic delete {topic}")).0, 4);
    ok(&format!("topic delete {topic} --if-exists"));
}

#[test]
fn a_dry_run_creates_nothing() {
    let topic = fresh("dry");
    assert!(ok(&format!("topic create {topic} -p 2 --dry-run")).contains("would be created"));
    assert_eq!(json(&format!("topic list {topic}")), json!([]));
}

/// Lines of JSON with everything that a record can be.
fn lines() -> String {
    let line = |partition: u32, offset: u32, rest: Value| {
        let mut line =
            json!({"partition": partition, "offset": offset, "timestamp": 1_700_000_000_000_i64});
        line.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
        format!("{line}\n")
    };
    let header = |key: Value, value: Value| json!({"key": key, "value": value});
    [
        line(0, 0, json!({"key": "k", "value": "v"})),
        line(0, 1, json!({"key": null, "value": null})),
        line(0, 2, json!({"key": "", "value": {"base64": "/wAB"}})),
        line(
            1,
            0,
            json!({"key": {"base64": "7aCA"}, "value": "ключ\t\n\"", "headers": [
            header(json!("h"), json!("1")), header(json!("h"), Value::Null),
            header(json!({"base64": "/w=="}), json!({"base64": "AP8="}))]}),
        ),
    ]
    .concat()
}

#[test]
fn lines_of_json_come_out_as_they_went_in() {
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let topic = fresh("lines");
        ok(&format!("topic create {topic} -p 2"));
        ok_with(&format!("topic produce {topic} -i json -z {codec}"), lines().as_bytes());
        assert_eq!(ok(&format!("topic consume {topic} -o json")), lines(), "{codec}");
    }
}

#[test]
fn a_wrong_line_is_named_and_what_stands_before_it_is_not_lost() {
    let topic = fresh("wrong");
    ok(&format!("topic create {topic}"));
    let done =
        run(&["topic", "produce", &topic, "-i", "json"], b"{\"value\":\"1\"}\n{\"value\":2}\n");
    assert_eq!(done.code, 1);
    assert!(done.err.contains("line 2: value: expected a string, null or"), "{}", done.err);
    assert_eq!(ok(&format!("topic consume {topic} -o json")).lines().count(), 1);
}

#[test]
fn values_keys_and_headers_come_from_the_command_line() {
    let topic = fresh("values");
    ok(&format!("topic create {topic} -p 4"));
    ok(&format!("topic produce {topic} -k a -H kind=new one two"));
    ok_with(&format!("topic produce {topic} -s :"), b"b:three:3\n");
    let out = ok(&format!("topic consume {topic} -o json"));
    let records: Vec<Value> = out.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let of_key = |key: &str| {
        let with_key = records.iter().filter(|record| record["key"] == key);
        with_key.map(|record| record["value"].as_str().unwrap()).collect::<Vec<_>>()
    };
    assert_eq!(of_key("a"), ["one", "two"]);
    assert_eq!(of_key("b"), ["three:3"]);
    let first = records.iter().find(|record| record["value"] == "one").unwrap();
    assert_eq!(first["headers"], json!([{"key": "kind", "value": "new"}]));
    // Where Java's producer sends this key in four partitions.
    assert_eq!(first["partition"], 0);
    let (code, error) = fails(&format!("topic produce {topic} -p 9 x"));
    assert_eq!(code, 4);
    assert!(error.contains("has no partition 9; its partition count is 4"), "{error}");
}

#[test]
fn consuming_begins_and_ends_where_it_is_told() {
    let topic = fresh("places");
    ok(&format!("topic create {topic}"));
    let lines: String = (0..10)
        .map(|n| {
            format!("{{\"value\":\"{n}\",\"timestamp\":{}}}\n", 1_600_000_000_000_i64 + n * 1000)
        })
        .collect();
    ok_with(&format!("topic produce {topic} -i json"), lines.as_bytes());
    for (options, want) in [
        ("--from 7", "789"),
        ("--from -2", "89"),
        ("--from latest", ""),
        ("--from 2020-09-13T12:26:48Z", "89"),
        ("--from 3 -n 2", "34"),
        ("--from 100", ""),
        ("-p 0 -n 1", "0"),
    ] {
        let out = ok(&format!("topic consume {topic} -o json {options}"));
        let value = |line| {
            serde_json::from_str::<Value>(line).unwrap()["value"].as_str().unwrap().to_owned()
        };
        let values: String = out.lines().map(value).collect();
        assert_eq!(values, want, "{options}");
    }
}

#[test]
fn tail_prints_the_latest_follows_and_ends_with_a_signal() {
    let topic = fresh("tail");
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} 1 2 3"));
    let mut tail = crate::support::start(&format!("topic tail {topic} -n 2 -o json"));
    let value = |line: String| serde_json::from_str::<Value>(&line).unwrap()["value"].clone();
    assert_eq!([value(tail.line()), value(tail.line())], ["2", "3"]);
    ok(&format!("topic produce {topic} 4"));
    assert_eq!(value(tail.line()), "4");
    assert_eq!(tail.interrupt(), 130);
}

#[test]
fn a_member_that_is_interrupted_commits_and_leaves() {
    let (topic, group) = (fresh("leave"), fresh("leavers"));
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} 1 2 3"));
    let mut member =
        crate::support::start(&format!("topic consume {topic} -g {group} --follow -o json"));
    for _ in 0..3 {
        member.line();
    }
    let state = || json(&format!("group describe {group}"))[0].clone();
    assert_eq!(state()["state"], "Stable");
    assert_eq!(state()["members"][0]["partitions"], json!([format!("{topic}:0")]));
    let (code, error) = fails(&format!("group reset {group} -t {topic} --to earliest --execute"));
    assert_eq!((code, error.contains("the group has active members")), (1, true), "{error}");
    assert_eq!(member.interrupt(), 130);
    assert_eq!(state()["state"], "Empty");
    assert_eq!(json(&format!("group lag {group}"))[0]["lag"], 0);
}

#[test]
fn lag_is_watched_until_a_signal() {
    let (topic, group) = (fresh("watched"), fresh("watchers"));
    ok(&format!("topic create {topic}"));
    ok(&format!("topic consume {topic} -g {group}"));
    let mut watch = crate::support::start(&format!("group lag {group} --watch --interval 0.05"));
    let head = |lag| format!("Group {group}: Empty, total lag {lag}");
    assert_eq!(watch.line(), head(0));
    ok(&format!("topic produce {topic} 1 2 3"));
    while watch.line() != head(3) {}
    assert_eq!(watch.interrupt(), 130);
}

#[test]
fn a_group_goes_on_where_it_stopped_and_is_reset_and_deleted() {
    let (topic, group) = (fresh("grouped"), fresh("group"));
    ok(&format!("topic create {topic} -p 2"));
    ok(&format!("topic produce {topic} -p 0 1 2 3"));
    ok(&format!("topic produce {topic} -p 1 4 5"));
    let count = |options: &str| {
        ok(&format!("topic consume {topic} -g {group} -o json {options}")).lines().count()
    };
    assert_eq!(count("-n 2"), 2);
    let lag = || json(&format!("group lag {group}"))[0]["lag"].clone();
    assert_eq!(lag(), 3);
    let (code, error) = fails(&format!("group lag {group} --max 2"));
    assert_eq!(
        (code, error.contains("a lag of 3 records, above the maximum of 2")),
        (1, true),
        "{error}"
    );
    assert_eq!(count(""), 3);
    assert_eq!((lag(), count("")), (json!(0), 0));
    let described = json(&format!("group describe {group}"));
    assert_eq!((&described[0]["state"], &described[0]["members"]), (&json!("Empty"), &json!([])));
    let planned = json(&format!("group reset {group} --to earliest"));
    assert_eq!(
        planned.as_array().unwrap().iter().map(|row| row["to"].as_i64().unwrap()).sum::<i64>(),
        0
    );
    assert_eq!(lag(), 0, "nothing is moved without --execute");
    ok(&format!("group reset {group} --to earliest --execute"));
    assert_eq!(lag(), 5);
    ok(&format!("group reset {group} --to shift:+1 --topic {topic}:0 --execute"));
    assert_eq!(lag(), 4);
    let file = scratch("reset").join("offsets.csv");
    std::fs::write(&file, format!("{topic},0,1\n{topic},1,1\n")).unwrap();
    let planned = json(&format!("group reset {group} --to file:{} -t {topic}:1", file.display()));
    assert_eq!((&planned[0]["partition"], planned.get(1)), (&json!(1), None));
    ok(&format!("group reset {group} --to file:{} --execute", file.display()));
    assert_eq!(lag(), 3);
    ok(&format!("group reset {group} --to duration:PT1H --execute"));
    assert_eq!(lag(), 5);
    ok(&format!("group delete {group}"));
    let (code, error) = fails(&format!("group describe {group}"));
    assert_eq!(code, 4, "{error}");
    assert_eq!(fails(&format!("group delete {group}")).0, 4);
}

#[test]
fn settings_are_listed_set_and_unset() {
    let topic = fresh("settings");
    ok(&format!("topic create {topic}"));
    ok(&format!("config set topic {topic} retention.ms=7200000 max.message.bytes=2000000"));
    let rows = json(&format!("config list topic {topic}"));
    let keys: Vec<_> = rows.as_array().unwrap().iter().map(|row| row["key"].clone()).collect();
    assert_eq!(keys, ["max.message.bytes", "retention.ms"]);
    assert_eq!(json(&format!("config get topic {topic} retention.ms"))[0]["value"], "7200000");
    ok(&format!("config unset topic {topic} retention.ms"));
    let row = json(&format!("config get topic {topic} retention.ms"));
    assert_eq!((&row[0]["value"], &row[0]["source"]), (&json!("604800000"), &json!("default")));
    assert!(json(&format!("config list topic {topic} --all")).as_array().unwrap().len() > 20);
    let (code, error) = fails(&format!("config set topic {topic} no.such=1"));
    assert_eq!(code, 1);
    assert!(error.contains("no.such") && error.contains("(INVALID_CONFIG)"), "{error}");
    assert_eq!(fails(&format!("config get topic {topic} no.such")).0, 4);
    assert_eq!(fails(&format!("config unset topic {topic} max.message.bytes no.such")).0, 4);
    assert_eq!(json(&format!("config list topic {topic}"))[0]["key"], "max.message.bytes");
    // A known setting that is not set is no error, so a script can repeat the command.
    ok(&format!("config unset topic {topic} retention.ms"));
    assert!(json("config list broker 1").to_string().contains("listeners"));
    assert_eq!(fails("config list broker 7").0, 4);
}

#[test]
fn quotas_are_set_listed_and_removed() {
    let user = fresh("user");
    ok(&format!("quota set -u {user} -c default producer_byte_rate=1024 request_percentage=50"));
    let listed = || json(&format!("quota list -u {user}"));
    let quotas = json!({"producer_byte_rate": 1024.0, "request_percentage": 50.0});
    assert_eq!(
        listed(),
        json!([{"user": user, "client_id": "default", "ip": null, "quotas": quotas}])
    );
    ok(&format!("quota unset -u {user} -c default producer_byte_rate request_percentage"));
    assert_eq!(listed(), json!([]));
    assert_eq!(fails("quota set producer_byte_rate=1").0, 2);
    assert_eq!(fails(&format!("quota set -u {user} no.such=1")).0, 1);
}

#[test]
fn the_cluster_tells_of_itself() {
    let info = json("cluster info");
    assert_eq!(info["brokers"][0]["broker"], 1);
    assert_eq!(info["quorum"]["members"][0]["role"], "leader");
    assert!(info["features"]["metadata.version"].as_i64().unwrap() >= 7);
    assert_eq!(json("cluster health")["healthy"], true);
    assert!(ok("health").starts_with("serving: 1 broker(s)"));
}

#[test]
fn nobody_there_is_exit_code_3_with_a_next_step() {
    let (code, error) = fails("topic list -b 127.0.0.1:1 --timeout-ms 2000");
    assert_eq!(code, 3);
    assert!(error.contains("failed to connect to 127.0.0.1:1"), "{error}");
    assert!(error.contains("run `ottla -b 127.0.0.1:1 doctor`"), "{error}");
    assert_eq!(fails("topic list -b nonsense:x").0, 2);
    assert_eq!(fails("topic lsit").0, 2);
    assert_eq!(fails("health -b 127.0.0.1:1").0, 1);
}

#[test]
fn the_doctor_dials_what_is_advertised_and_tries_the_disk() {
    let dir = scratch("doctor");
    let line = format!("doctor --data-dir {} -o json --admin {}", dir.display(), node().admin);
    let done = run(&line.split_whitespace().collect::<Vec<_>>(), b"");
    let rows: Vec<Value> = serde_json::from_str(&done.out).unwrap();
    // The space check fails if the host's disk is nearly full. No other check may fail.
    let failed: Vec<_> = rows.iter().filter(|row| row["result"] == "FAILED").collect();
    assert!(failed.iter().all(|row| row["check"] == "space"), "{}", done.out);
    assert_eq!(done.code, i32::from(!failed.is_empty()), "{}{}", done.out, done.err);
    let checks: Vec<_> = rows.iter().map(|row| row["check"].clone()).collect();
    assert_eq!(checks[..3], ["broker", "advertised", "node"]);
    let want = ["directory", "fsync", "space", "memory", "open files", "clock"];
    assert_eq!(checks[checks.len() - want.len()..], want);
    assert_eq!(std::fs::read_dir(&dir).unwrap().count(), 0, "nothing is left behind");
    let (code, _) = fails("doctor -b 127.0.0.1:1 --timeout-ms 2000 --admin=");
    assert_eq!(code, 1);
    let (code, _) = fails(&format!("doctor --local --data-dir {}/none", dir.display()));
    assert_eq!(code, 1);
}

#[test]
fn a_segment_is_dumped_with_its_records_and_damage_is_found() {
    let topic = fresh("dump");
    ok(&format!("topic create {topic}"));
    ok_with(&format!("topic produce {topic} -i json -z lz4"), b"{\"key\":\"k\",\"value\":\"v\"}\n");
    let dir = node().dir.join(format!("{topic}-0"));
    let segment = dir.join("00000000000000000000.log");
    let batch: Value =
        serde_json::from_str(&ok(&format!("log dump {} -o json", segment.display()))).unwrap();
    assert_eq!((&batch["base_offset"], &batch["count"]), (&json!(0), &json!(1)));
    assert_eq!((&batch["compression"], &batch["producer_epoch"]), (&json!("lz4"), &json!(0)));
    let record: Value =
        serde_json::from_str(&ok(&format!("log dump {} -r -o json", segment.display()))).unwrap();
    assert_eq!((&record["key"], &record["value"]), (&json!("k"), &json!("v")));
    assert!(ok(&format!("log dump {}", dir.display())).contains("partition.metadata"));
    let copy = scratch("damage").join("00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    std::fs::write(&copy, bytes).unwrap();
    let (code, error) = fails(&format!("log dump {}", copy.display()));
    assert_eq!((code, error.contains("CRC")), (1, true), "{error}");
    assert_eq!(fails(&format!("log dump {}/none", dir.display())).0, 4);
}

#[test]
fn a_discard_lists_a_corrupt_batch_and_removes_it_only_when_asked() {
    let topic = fresh("discarded");
    ok(&format!("topic create {topic}"));
    for value in ["first", "second", "third"] {
        ok(&format!("topic produce {topic} {value}"));
    }
    let (served, name) = (node().dir.join(format!("{topic}-0")), "00000000000000000000.log");
    let (code, error) = fails(&format!("log discard {} --execute", served.display()));
    assert_eq!((code, error.contains("stop it first")), (1, true), "{error}");

    let dir = scratch("discard").join("orders-0");
    std::fs::create_dir_all(&dir).unwrap();
    let mut bytes = std::fs::read(served.join(name)).unwrap();
    let position = bytes.windows(6).position(|it| it == b"second").unwrap();
    bytes[position] ^= 1;
    std::fs::write(dir.join(name), &bytes).unwrap();
    let discard = format!("log discard {}", dir.display());
    assert!(ok(&discard).contains("Would discard offsets 1 to 1"));
    assert_eq!(std::fs::read(dir.join(name)).unwrap(), bytes);

    assert!(ok(&format!("{discard} --execute")).contains("Discarded offsets 1 to 1"));
    let dump = ok(&format!("log dump {} -r", dir.join(name).display()));
    assert!(dump.contains("first") && dump.contains("third") && !dump.contains("econd"), "{dump}");
    assert!(ok(&discard).contains("no corrupt or missing batches"));
}

#[test]
fn the_internal_logs_are_decoded() {
    let (topic, group) = (fresh("decoded"), fresh("decoders"));
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} x"));
    ok(&format!("topic consume {topic} -g {group}"));
    let metadata = node().dir.join("__cluster_metadata-0/00000000000000000000.log");
    let out = ok(&format!("log dump {} -r -o json", metadata.display()));
    let records = || out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let named = records().find(|record| record["value"]["data"]["name"] == topic.as_str());
    assert_eq!(named.unwrap()["value"]["type"], "TopicRecord");
    assert!(records().any(|record| record["key"] == "LeaderChange"), "control records are named");
    let all = (0..50).map(|n| node().dir.join(format!("__consumer_offsets-{n}")));
    let all: Vec<_> =
        all.map(|dir| dir.join("00000000000000000000.log").display().to_string()).collect();
    let out = ok(&format!("log dump {} -r -o json", all.join(" ")));
    let records = out.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let mut committed = records.filter(|record| {
        record["key"]["type"] == "OffsetCommitKey"
            && record["key"]["data"]["group"] == group.as_str()
    });
    let committed = committed.next_back().unwrap();
    assert_eq!(committed["key"]["data"]["topic"], topic.as_str());
    assert_eq!(committed["value"]["data"]["offset"], 1);
}

#[test]
fn output_that_nobody_reads_any_more_is_no_failure() {
    let topic = fresh("closed");
    ok(&format!("topic create {topic}"));
    let lines = "x\n".repeat(20_000);
    ok_with(&format!("topic produce {topic}"), lines.as_bytes());
    let shell = format!(
        "{} topic consume {topic} -b {} | head -n 1; echo ${{PIPESTATUS[0]}}",
        OTTLA,
        node().address
    );
    let mut command = std::process::Command::new("bash");
    command.args(["-c", &shell]);
    let done = crate::support::run_command(command, b"");
    assert_eq!(done.out.lines().nth(1), Some("0"), "{}", done.err);
    assert_eq!(done.err, "");
}

#[test]
fn a_shell_gets_its_completions() {
    for shell in ["bash", "zsh", "fish"] {
        assert!(ok(&format!("completions {shell}")).contains("consume"), "{shell}");
    }
}

#[test]
fn yaml_is_another_form_of_the_same() {
    let topic = fresh("yaml");
    ok(&format!("topic create {topic}"));
    let want = format!(
        "- topic: {topic}\n  partitions: 1\n  replicas: 1\n  state: ok\n  records: 0\n  size_bytes: 0\n"
    );
    assert_eq!(ok(&format!("topic list {topic} -o yaml")), want);
}

#[test]
fn topics_are_shown_before_a_pattern_deletes_them() {
    let topic = fresh("doomed");
    ok(&format!("topic create {topic}"));
    ok(&format!("topic produce {topic} a b"));
    let shown = ok(&format!("topic delete {topic} --dry-run -o json"));
    assert!(shown.contains("\"offsets\": 2") && shown.contains("\"state\": \"kept\""), "{shown}");
    let shown = ok("topic delete --matching doomed.*");
    assert!(shown.contains(&topic) && shown.contains("add --execute"), "{shown}");
    ok(&format!("topic describe {topic}"));
    ok("topic delete --matching doomed.* --execute");
    assert_eq!(run(&["topic", "describe", &topic], b"").code, 4);
    assert_eq!(run(&["topic", "delete", "--matching", "doomed.*"], b"").code, 4);
}

#[test]
fn a_topic_that_is_not_there_is_told_with_the_command_that_makes_it() {
    let done = run(&["topic", "produce", "nowhere", "x"], b"");
    assert_eq!(done.code, 4);
    assert!(done.err.contains(" topic create nowhere`"), "{}", done.err);
}

#[test]
fn what_every_command_takes_may_stand_before_it() {
    let address = &node().address;
    assert!(ok(&format!("-b {address} -o json topic list")).starts_with('['));
    assert!(ok("-o json health").contains("\"serving\": true"));
    assert!(ok("storage random-uuid -o json").contains("\"id\""));
    // A broker from the environment is no reason not to help.
    let done = run(&["topic"], b"");
    assert!(done.code == 2 && done.err.contains("Usage: ottla topic"), "{}", done.err);
}

#[test]
fn whatever_is_printed_may_go_to_a_pipe_that_is_closed() {
    for (line, want) in [
        ("--help", 0),
        ("topic", 2),
        ("completions bash", 0),
        ("storage random-uuid", 0),
        ("cluster info", 0),
        ("kafka-topics --help", 0),
        ("kafka-storage random-uuid", 0),
        ("kafka-storage version-mapping", 0),
        ("kafka-nonsense", 2),
        ("topic describe nowhere", 4),
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = std::process::Command::new(OTTLA);
        command.args(line.split(' ')).env("OTTLA_BROKERS", &node().address);
        let errors = writer.try_clone().unwrap();
        let status = command.stdout(writer).stderr(errors).status().unwrap();
        assert_eq!(status.code(), Some(want), "{line}");
    }
}

#[test]
fn a_bundle_on_standard_output_is_only_the_archive() {
    let mut command = std::process::Command::new(OTTLA);
    command.args(["debug", "bundle", "--admin=127.0.0.1:1", "-b", &node().address, "-"]);
    let done = command.current_dir(scratch("bundle-stdout")).output().unwrap();
    let mut archive = Vec::new();
    std::io::copy(&mut flate2::read::MultiGzDecoder::new(&*done.stdout), &mut archive).unwrap();
    assert!(done.status.success());
    assert_eq!(tar::Archive::new(&*archive).entries().unwrap().count(), 11);
}

#[test]
fn a_bundle_has_everything_but_the_token_of_the_page() {
    let home = scratch("bundle");
    let (file, log) = (home.join("b.tar.gz"), home.join("ottla.log"));
    std::fs::write(&log, "its console is at http://localhost:9644/#token=0a1b\n").unwrap();
    let words =
        format!("debug bundle --admin 127.0.0.1:1 --log {} {}", log.display(), file.display());
    assert_eq!(fails(&format!("{words} --log {}", home.join("missing").display())).0, 4);
    assert_eq!(ok(&words), format!("Wrote 12 files to {}.\n", file.display()));
    let mut archive =
        tar::Archive::new(flate2::read::GzDecoder::new(std::fs::File::open(&file).unwrap()));
    let read = |mut entry: tar::Entry<'_, _>| {
        let mut text = String::new();
        std::io::Read::read_to_string(&mut entry, &mut text).unwrap();
        (entry.path().unwrap().file_name().unwrap().to_str().unwrap().to_owned(), text)
    };
    let files: std::collections::BTreeMap<_, _> =
        archive.entries().unwrap().map(|entry| read(entry.unwrap())).collect();
    let told = |name: &str| serde_json::from_str::<Value>(&files[name]).unwrap();
    assert_eq!(told("health.json")["brokers"], 1);
    assert!(told("broker-1.json").as_array().unwrap().iter().any(|row| row["key"] == "log.dirs"));
    assert!(files["metrics.txt"].contains("127.0.0.1:1"), "why there are none");
    assert_eq!(
        files["log-1-ottla.log"],
        "its console is at http://localhost:9644/#token=[hidden]\n"
    );
    let (code, error) = fails(&words);
    assert_eq!(code, 1);
    assert!(error.contains("failed to write"), "never over another file: {error}");
}

#[test]
fn a_blank_password_is_rejected() {
    let done = crate::support::run(&["user", "add", "blank"], b" \t\n");
    assert!(done.code == 1 && done.err.contains("the password is empty"), "{}", done.err);
}

#[test]
fn the_spellings_of_confluents_cli_work() {
    let topic = fresh("spelled");
    ok(&format!("topic create {topic} --config cleanup.policy=compact,delete,retention.ms=1ms"));
    ok(&format!("topic update {topic} --config num.partitions=3,retention.ms=2ms"));
    let want = json!({"cleanup.policy": "compact,delete", "retention.ms": "2"});
    assert_eq!(json(&format!("topic describe {topic}"))[0]["settings"], want);
    assert_eq!(json(&format!("topic list {topic}"))[0]["partitions"], 3);
    assert_eq!(ok("consumer --help"), ok("group --help"));
}
