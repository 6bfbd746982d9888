//! `kafka-server-start`.

use std::fs::{File, OpenOptions};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use ottla_server::Options as Configuration;

use super::options::{Options, Spec};
use super::{Exit, exit, parse, usage};
use crate::failure::{Failure, Outcome, file_error, print_tool_error};

pub(super) const SPEC: Spec = Spec {
    about: "usage: kafka-server-start [-daemon] server.properties [--override key=value]*\nRuns \
             a broker until SIGTERM or SIGINT. Format its directories with kafka-storage first. \
             With -daemon, it runs in the background and logs to kafkaServer.out in $LOG_DIR, by \
             default ../logs relative to the binary.",
    flags: &[],
    values: &[("override", "Override a property of the file, key=value; may be repeated")],
    optional: &[],
};

/// How long to watch a new daemon for an immediate startup failure.
const WATCHED: Duration = Duration::from_millis(500);

pub(super) fn main(arguments: &[String]) -> Exit {
    let (in_background, arguments) = background(arguments);
    let options = parse(&SPEC, arguments)?;
    let file = match options.words.as_slice() {
        [file] => file,
        [] => return usage(&SPEC, "server.properties is missing"),
        [_, rest @ ..] => {
            let rest = rest.join(", ");
            return usage(&SPEC, &format!("Found non argument parameters: {rest}"));
        }
    };
    let configuration = configuration(file, &options).or_else(|error| usage(&SPEC, &error))?;
    crate::container::print_server_start_note(file);
    if in_background {
        return exit(daemon(&configuration, file, &options));
    }
    crate::failure::remove_panic_hook();
    let started = Instant::now();
    // Print Kafka's readiness lines, which scripts wait for.
    let run =
        |loaded| ottla_server::run_loaded(&loaded, started, crate::container::print_ready_lines);
    exit(configuration.load().and_then(run).map_err(crate::failed))
}

/// Returns whether the first argument is `-daemon`, and the rest. Kafka's script accepts it only there.
fn background(arguments: &[String]) -> (bool, &[String]) {
    match arguments.split_first() {
        Some((first, rest)) if first == "-daemon" || first == "--daemon" => (true, rest),
        _ => (false, arguments),
    }
}

/// The broker configuration of a command line, or `None` if it does not run a broker in the foreground.
pub(super) fn started_with(arguments: &[String]) -> Option<Configuration> {
    let (in_background, arguments) = background(arguments);
    let options = Options::parse(&SPEC, arguments).ok()?;
    let runs = !in_background && !["help", "version"].iter().any(|name| options.has(name));
    match options.words.as_slice() {
        [file] if runs => configuration(file, &options).ok(),
        _ => None,
    }
}

fn configuration(file: &str, options: &Options) -> Result<Configuration, String> {
    let pair = |text: &str| {
        let (key, value) = ottla_config::parse_override(text).map_err(|error| error.to_string())?;
        Ok((key.to_owned(), value.to_owned()))
    };
    let overrides =
        options.values("override").into_iter().map(pair).collect::<Result<_, String>>()?;
    Ok(Configuration { config: Some(PathBuf::from(file)), overrides, ..Configuration::default() })
}

/// Starts Ottla again as a background process that runs the broker.
fn daemon(configuration: &Configuration, file: &str, options: &Options) -> Outcome {
    // Validate first, so that these errors reach the terminal even if the daemon starts slowly.
    let loaded = configuration.load().map_err(crate::failed)?;
    ottla_server::preflight::check_directories(&loaded).map_err(crate::failed)?;
    let path = output_file();
    let output = open(&path)?;
    let length = output.metadata().map_err(|error| file_error(&path, &error))?.len();
    let errors = output.try_clone().map_err(|error| file_error(&path, &error))?;
    let program = std::env::current_exe().map_err(crate::failed)?;
    let mut command = Command::new(program);
    command.arg("kafka-server-start").arg(file);
    for value in options.values("override") {
        command.args(["--override", value]);
    }
    // A separate process group shields the daemon from Ctrl-C and terminal hangup.
    command.stdin(Stdio::null()).stdout(output).stderr(errors).process_group(0);
    let mut child = command.spawn().map_err(crate::failed)?;
    if ended(&mut child) {
        let text = std::fs::read(&path).unwrap_or_default();
        let new = text.get(usize::try_from(length).unwrap_or(0)..).unwrap_or_default();
        let new = String::from_utf8_lossy(new);
        let why = new.lines().last().unwrap_or("the broker exited during startup");
        return Err(Failure::Failed(format!("{why}\nSee {} for the full log", path.display())));
    }
    print_tool_error(format_args!(
        "Started as process {}; it logs to {}",
        child.id(),
        path.display()
    ));
    Ok(())
}

/// Whether the process exits within [`WATCHED`].
fn ended(child: &mut Child) -> bool {
    let started = Instant::now();
    while started.elapsed() < WATCHED {
        if child.try_wait().is_ok_and(|status| status.is_some()) {
            return true;
        }
        std::thread::sleep(Duration::from_millis(10));
    }
    false
}

/// The file to which Kafka's script redirects a daemon's output.
fn output_file() -> PathBuf {
    let dir = std::env::var_os("LOG_DIR").filter(|dir| !dir.is_empty()).map(PathBuf::from);
    dir.unwrap_or_else(|| program_dir().join("../logs")).join("kafkaServer.out")
}

/// The directory part of the path that Ottla was invoked with. Symbolic links are not resolved.
fn program_dir() -> PathBuf {
    let called = std::env::args_os().next().map(PathBuf::from).unwrap_or_default();
    let parent = |path: &Path| path.parent().map(Path::to_owned);
    if called.components().count() > 1 {
        return parent(&called).unwrap_or_default();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&path).filter(|dir| dir.join(&called).is_file());
    let found = found.next().or_else(|| parent(&std::env::current_exe().ok()?));
    found.unwrap_or_default()
}

fn open(path: &Path) -> Outcome<File> {
    let dir = path.parent().unwrap_or(path);
    let opened = std::fs::create_dir_all(dir)
        .and_then(|()| OpenOptions::new().create(true).append(true).open(path));
    opened.map_err(|error| {
        let path = path.display();
        Failure::Failed(format!("{path}: {error}; set LOG_DIR to a writable directory"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_argument_alone_selects_the_background() {
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        for (line, want) in [
            ("-daemon f --override a=b", (true, "f --override a=b")),
            ("--daemon f", (true, "f")),
            ("f --override a=-daemon", (false, "f --override a=-daemon")),
        ] {
            assert_eq!(background(&words(line)), (want.0, &*words(want.1)), "{line}");
        }
        let error = Options::parse(&SPEC, &words("f -daemon")).unwrap_err();
        assert_eq!(error, "daemon is not a recognized option");
        assert!(started_with(&words("-daemon f")).is_none());
        let started = started_with(&words("f --override a=b=c")).unwrap();
        assert_eq!(started.overrides, [("a".to_owned(), "b=c".to_owned())]);
    }
}
