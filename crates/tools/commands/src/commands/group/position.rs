//! The options that give the position of `ottla group reset`: `--to`, or the spellings of Kafka's tool.

use std::path::PathBuf;

use crate::client::admin::reset::ResetTarget;
use crate::failure::{Failure, Outcome};
use crate::time::{parse_duration, parse_time};

#[derive(Debug, clap::Args)]
#[group(required = true, multiple = false)]
pub(super) struct Position {
    /// Position to reset the offsets to
    #[arg(long, value_name = "POSITION", allow_hyphen_values = true)]
    to: Option<ResetTarget>,
    /// Same as --to earliest
    #[arg(long)]
    to_earliest: bool,
    /// Same as --to latest
    #[arg(long)]
    to_latest: bool,
    /// Same as --to current
    #[arg(long)]
    to_current: bool,
    /// Same as --to offset:N
    #[arg(long, value_name = "N")]
    to_offset: Option<i64>,
    /// Same as --to datetime:TIME
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = parse_time)]
    to_datetime: Option<i64>,
    /// Same as --to duration:LENGTH
    #[arg(long, value_name = "LENGTH", value_parser = parse_duration)]
    by_duration: Option<i64>,
    /// Same as --to shift:N
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Same as --to file:PATH
    #[arg(long, value_name = "PATH")]
    from_file: Option<PathBuf>,
}

impl Position {
    pub(super) fn target(&self) -> Outcome<ResetTarget> {
        let given = [
            self.to.clone(),
            self.to_earliest.then_some(ResetTarget::Earliest),
            self.to_latest.then_some(ResetTarget::Latest),
            self.to_current.then_some(ResetTarget::Current),
            self.to_offset.map(ResetTarget::Offset),
            self.to_datetime.map(ResetTarget::Time),
            self.by_duration.map(ResetTarget::Duration),
            self.shift_by.map(ResetTarget::Shift),
            self.from_file.clone().map(ResetTarget::File),
        ];
        given
            .into_iter()
            .flatten()
            .next()
            .ok_or_else(|| Failure::Usage("specify a position with --to".to_owned()))
    }
}
