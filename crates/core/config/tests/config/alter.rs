//! Changes to settings that another release has stored.

use ottla_config::{BrokerConfig, Change, Kind, Operation, Settings, apply};

#[test]
fn a_stored_setting_that_no_longer_exists_blocks_no_other_change() {
    let (broker, _) = BrokerConfig::load(None, &[]).unwrap();
    let stored = Settings::from([("message.format.version".to_owned(), "3.0-IV1".to_owned())]);
    for (name, value, want) in [
        ("retention.ms", Some("6"), Ok(1)),
        ("message.format.version", None, Ok(1)),
        ("message.format.version", Some("3.0-IV1"), Err(40)),
    ] {
        let operation = if value.is_some() { Operation::Set } else { Operation::Delete };
        let got = apply(Kind::Topic, &stored, &[Change { name, operation, value }], &broker);
        assert_eq!(got.map(|delta| delta.len()).map_err(|e| e.code()), want, "{name}={value:?}");
    }
}
