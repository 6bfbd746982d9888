//! The short fuzz run. It is a test so that it shares its build with the other tests.

use std::process::Command;

#[test]
#[ignore = "slow: `make test-system` runs it"]
fn every_target_survives_its_seeded_mutations() {
    let mut driver = Command::new(env!("CARGO_BIN_EXE_driver"));
    let status =
        driver.arg("short").env("RUST_BACKTRACE", "0").status().expect("the driver starts");
    assert!(status.success(), "{status}");
}
