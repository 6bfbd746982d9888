//! Connection profiles, and their precedence against flags and environment variables.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use crate::support::ports::free_ports;
use crate::support::{Done, OTTLA, node, run_command, scratch};

/// Runs a line whose words may be `OTTLA_*` variables.
fn run(home: &Path, line: &str) -> Done {
    let (variables, words): (Vec<_>, Vec<_>) =
        line.split(' ').partition(|word| word.starts_with("OTTLA_"));
    let mut command = Command::new(OTTLA);
    command.env_clear().env("HOME", home).current_dir(home).args(words);
    command.envs(variables.iter().filter_map(|word| word.split_once('=')));
    run_command(command, b"")
}

fn ok(home: &Path, line: &str) -> String {
    let done = run(home, line);
    assert_eq!(done.code, 0, "{line}: {}", done.err);
    done.out
}

#[test]
fn flags_override_variables_which_override_the_default_profile() {
    let (home, live) = (scratch("profile-precedence"), &node().address);
    let dead = format!("127.0.0.1:{}", free_ports(1)[0]);
    ok(&home, &format!("profile create live -b {live}"));
    ok(&home, &format!("profile create dead -b {dead}"));
    // These security settings fail with exit code 1 wherever they are applied.
    ok(&home, &format!("profile create secured -b {live} --set security.protocol=SASL_PLAINTEXT"));
    ok(&home, "profile use secured");
    for (line, code) in [
        ("topic list", 1),
        ("topic list -b LIVE", 0),
        ("OTTLA_BROKERS=LIVE topic list", 0),
        ("OTTLA_PROFILE=live topic list", 0),
        ("OTTLA_PROFILE=release OTTLA_BROKERS=LIVE topic list", 0),
        ("OTTLA_PROFILE=secured topic list -b LIVE", 0),
        ("OTTLA_PROFILE=live OTTLA_BROKERS=LIVE topic list", 2),
        (
            "OTTLA_PROFILE=dead OTTLA_BROKERS=DEAD OTTLA_CLIENT_CONFIG=x --profile live topic list",
            0,
        ),
        ("OTTLA_BROKERS=LIVE topic list --profile dead", 3),
        ("OTTLA_BROKERS=DEAD -b LIVE topic list --profile dead", 0),
        ("topic list --profile secured -b LIVE", 1),
        ("topic list --profile live -C x", 2),
        ("topic list --profile=", 2),
        ("topic list --profile ../live", 2),
        ("topic list --profile other", 4),
    ] {
        let done = run(&home, &line.replace("LIVE", live).replace("DEAD", &dead));
        assert_eq!(done.code, code, "{line}: {}", done.err);
    }
    assert!(run(&home, "top --profile live").err.contains("has no ottla.admin.listener"));
    assert!(
        run(&home, "profile set dead brokers=x:1").err.contains("unknown client property brokers")
    );
    ok(&home, "profile use live");
    ok(&home, "health");
    let bundle = run(&home, "debug bundle");
    assert!(
        bundle.code == 0 && bundle.err.contains("has no ottla.admin.listener"),
        "{}",
        bundle.err
    );
    ok(&home, &format!("profile set live ottla.admin.listener={}", node().admin));
    let bundle = run(&home, &format!("OTTLA_BROKERS={dead} debug bundle second --profile live"));
    assert!(
        !bundle.err.contains(&dead) && !bundle.err.contains("admin listener"),
        "{}",
        bundle.err
    );
}

#[test]
fn a_profile_does_not_become_the_default_while_a_variable_overrides_it() {
    let home = scratch("profile-overridden");
    ok(&home, "profile create prod -b 127.0.0.1:1");
    for setting in ["OTTLA_BROKERS=127.0.0.1:2", "OTTLA_CLIENT_CONFIG=file", "OTTLA_PROFILE=other"]
    {
        let done = run(&home, &format!("{setting} profile use prod"));
        let variable = setting.split_once('=').unwrap().0;
        assert!(done.code == 1 && done.err.contains(&format!("unset {variable}")), "{}", done.err);
    }
    assert!(ok(&home, "profile list -o json").contains("\"default\": false"));
    ok(&home, "OTTLA_PROFILE=prod OTTLA_BROKERS= profile use prod");
}

#[test]
fn a_profile_keeps_its_secrets_private_and_its_paths_absolute() {
    let home = scratch("profile-files").canonicalize().unwrap();
    let client = "\u{feff}bootstrap.servers=127.0.0.1:1\r\nsasl.password=s3\\tcret\r\nssl.ca.location=ca.pem\r\n";
    std::fs::write(
        home.join("client"),
        client.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>(),
    )
    .unwrap();
    std::fs::write(home.join("ca.pem"), "").unwrap();
    ok(&home, "profile create prod -C client --set client.id=old");
    ok(&home, "profile set prod sasl.username=app --unset client.id");
    for (line, code) in [
        ("create prod -b 127.0.0.1:2", 1),
        ("create empty", 2),
        ("set prod --unset x", 4),
        ("use other", 4),
    ] {
        assert_eq!(run(&home, &format!("profile {line}")).code, code, "{line}");
    }
    let file = home.join(".config/ottla/profiles/prod.properties");
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let stored = format!(
        "bootstrap.servers=127.0.0.1:1\nsasl.password=s3\\tcret\nsasl.username=app\n\
         ssl.ca.location={}/ca.pem\n",
        home.display()
    );
    assert_eq!(std::fs::read_to_string(&file).unwrap(), stored);
    let described = ok(&home, "profile describe prod");
    assert!(described.contains("app") && !described.contains("cret"), "{described}");

    ok(&home, "profile use prod");
    assert!(ok(&home, "profile list -o json").contains("\"default\": true"));
    ok(&home, "profile delete prod");
    ok(&home, "profile create prod -b 127.0.0.1:2");
    assert!(ok(&home, "profile list -o json").contains("\"default\": false"));
}

#[test]
fn a_setting_works_in_every_directory_or_gets_a_warning() {
    let home = scratch("profile-warnings").canonicalize().unwrap();
    assert_eq!(run(&home, "profile create p --set metadata.broker.list=127.0.0.1:1").err, "");
    for (setting, want) in [
        ("sasl.jaas.config=old", "with security.protocol=PLAINTEXT"),
        ("sasl.password=new", "--unset sasl.jaas.config"),
        ("acks=1", "acks has no effect in a profile"),
    ] {
        let warnings = run(&home, &format!("profile set p {setting}")).err;
        assert!(warnings.contains(want), "{setting}: {warnings}");
    }
    for setting in [
        "sasl.password=${file:HOME/secrets:password}",
        "sasl.jaas.config=keyTab=\"HOME/app.keytab\"",
        "sasl.oauthbearer.token.endpoint.url=file://HOME/token",
        "ssl.key.location=HOME/later.pem",
        "ssl.ca.location=probe",
        "ssl.ca.location=${env:CA}",
    ] {
        ok(&home, &format!("profile set p {}", setting.replace("HOME/", "")));
        let stored =
            std::fs::read_to_string(home.join(".config/ottla/profiles/p.properties")).unwrap();
        assert!(stored.contains(&setting.replace("HOME", home.to_str().unwrap())), "{stored}");
    }
}
