//! Writes the audit log, one JSON object per line, on a dedicated thread.
//!
//! A request never waits for the file. Events that exceed a limit are dropped, and their count is logged
//! instead.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use ottla_broker::observability::audit::{AuditEvent, AuditKind, AuditOutcome, Forwarder};
use ottla_client::text::escape_json;
use parking_lot::{Condvar, Mutex};
use rustix::fs::{Access, access};
use rustix::io::Errno;
use serde_json::json;

use crate::clock::wall_time;

/// The value of `ottla.audit.log.file` that selects standard output.
const STDOUT: &str = "-";
/// The size limit of the queue. Authentication and denial events, which any client can cause, are dropped
/// once the queue is a quarter full.
const QUEUE_BYTES_MAX: usize = 16 << 20;
/// The maximum number of authentication events, and separately of denials, per [`RATE_WINDOW`]. Events that
/// record a change have no rate limit.
const RATE_MAX: u32 = 10_000;
const RATE_WINDOW: Duration = Duration::from_secs(10);
/// Fields are truncated to this length, because clients can send names of up to 32 KiB.
const FIELD_CHARS_MAX: usize = 1024;
/// The pause after a write, which batches events and keeps a failing disk from being retried in a tight loop.
const PAUSE: Duration = Duration::from_millis(100);

/// How long a shutdown waits for the last write. A pipe or a mount may block forever.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// The audit log of a node. It ignores events until it is started.
#[derive(Default)]
pub(crate) struct AuditLog {
    shared: OnceLock<Arc<Shared>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

struct Shared {
    node_id: i32,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    text: String,
    events: u64,
    window_start: Option<Instant>,
    authentications: u32,
    denials: u32,
    /// The number of dropped events that the file does not report yet.
    unreported: u64,
    dropped: u64,
    is_stopped: bool,
}

impl Queue {
    /// Whether an event is within the rate and size limits. If not, counts it as dropped.
    fn admits(&mut self, kind: AuditKind, now: Instant) -> bool {
        if self.window_start.is_none_or(|start| now >= start + RATE_WINDOW) {
            self.window_start = Some(now);
            self.authentications = 0;
            self.denials = 0;
        }
        let count = match kind {
            AuditKind::Authentication => Some(&mut self.authentications),
            AuditKind::Authorization => Some(&mut self.denials),
            _ => None,
        };
        let fits = match count {
            Some(count) => {
                *count = count.saturating_add(1);
                *count <= RATE_MAX && self.text.len() < QUEUE_BYTES_MAX / 4
            }
            None => self.text.len() < QUEUE_BYTES_MAX,
        };
        self.drop_events(u64::from(!fits));
        fits
    }

    fn drop_events(&mut self, count: u64) {
        self.unreported += count;
        self.dropped += count;
    }
}

impl AuditLog {
    /// Opens the file and starts the writer thread. An empty path leaves the audit log disabled.
    pub(crate) fn start(&self, path: &str, node_id: i32) -> io::Result<()> {
        if path.is_empty() {
            return Ok(());
        }
        let sink = Sink::open(path).map_err(|error| with_setting(path, &error))?;
        let new = || Arc::new(Shared { node_id, queue: Mutex::default(), changed: Condvar::new() });
        let shared = Arc::clone(self.shared.get_or_init(new));
        let builder = std::thread::Builder::new().name("ottla-audit".to_owned());
        *self.thread.lock() = Some(builder.spawn(move || shared.write_all(sink))?);
        Ok(())
    }

    pub(crate) fn record(&self, event: &AuditEvent<'_>, forwarder: Option<&Forwarder>) {
        let Some(shared) = self.shared.get() else { return };
        if shared.queue.lock().admits(event.kind, Instant::now()) {
            let line = line(event, forwarder, shared.node_id);
            let mut queue = shared.queue.lock();
            queue.text.push_str(&line);
            queue.events += 1;
        }
        shared.changed.notify_one();
    }

    /// The number of events dropped since startup.
    pub(crate) fn dropped(&self) -> u64 {
        self.shared.get().map_or(0, |shared| shared.queue.lock().dropped)
    }

    /// Flushes the queue and stops the writer, waiting at most [`STOP_TIMEOUT`].
    pub(crate) fn stop(&self) {
        let (Some(shared), Some(thread)) = (self.shared.get(), self.thread.lock().take()) else {
            return;
        };
        shared.queue.lock().is_stopped = true;
        shared.changed.notify_one();
        let deadline = Instant::now() + STOP_TIMEOUT;
        while !thread.is_finished() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        if !thread.is_finished() {
            tracing::error!("failed to write the last audit events: the audit log is blocked");
        } else if thread.join().is_err() {
            tracing::error!("the audit log's writer panicked");
        }
    }
}

impl Shared {
    fn write_all(&self, mut sink: Sink) {
        let mut has_failed = false;
        loop {
            let mut queue = self.queue.lock();
            self.changed
                .wait_while(&mut queue, |q| q.events == 0 && q.unreported == 0 && !q.is_stopped);
            let (mut text, is_last) = (std::mem::take(&mut queue.text), queue.is_stopped);
            let (events, unreported) =
                (std::mem::take(&mut queue.events), std::mem::take(&mut queue.unreported));
            drop(queue);
            if unreported > 0 {
                let gap = json!({"timestamp": wall_time().0, "node": self.node_id, "event": "dropped", "count": unreported});
                text.push_str(&format!("{gap}\n"));
            }
            if has_failed {
                // Start a new line, because the failed write may have left a partial one.
                text.insert(0, '\n');
            }
            let written = sink.write(&text);
            if let Err(error) = &written {
                let mut queue = self.queue.lock();
                queue.drop_events(events);
                queue.unreported += unreported;
                if !has_failed {
                    tracing::error!(
                        "failed to write the audit log: {error}; events are dropped until it works again"
                    );
                }
            }
            has_failed = written.is_err();
            if is_last {
                return;
            }
            std::thread::sleep(PAUSE);
        }
    }
}

enum Sink {
    Stdout,
    File(PathBuf, File),
}

impl Sink {
    fn open(path: &str) -> io::Result<Self> {
        match path {
            STDOUT => Ok(Self::Stdout),
            _ => Ok(Self::File(path.into(), open(path.as_ref())?)),
        }
    }

    fn write(&mut self, text: &str) -> io::Result<()> {
        let Self::File(path, file) = self else {
            return io::stdout().lock().write_all(text.as_bytes());
        };
        // Reopen the path if log rotation has renamed the file.
        if path.metadata().ok().map(|named| named.ino()) != Some(file.metadata()?.ino()) {
            *file = open(path)?;
        }
        file.write_all(text.as_bytes())
    }
}

/// Checks that the audit log at `path` can be opened, without creating it.
pub(crate) fn check_path(path: &str) -> io::Result<()> {
    if path.is_empty() || path == STDOUT {
        return Ok(());
    }
    let file = Path::new(path);
    let parent = file.parent().filter(|parent| !parent.as_os_str().is_empty());
    // Do not open the file: closing a named pipe would end its reader.
    let writable = match file.metadata() {
        Ok(found) if found.is_dir() => Err(Errno::ISDIR.into()),
        Ok(_) => access(file, Access::WRITE_OK).map_err(io::Error::from),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            access(parent.unwrap_or(Path::new(".")), Access::WRITE_OK).map_err(io::Error::from)
        }
        Err(error) => Err(error),
    };
    writable.map_err(|error| with_setting(path, &error))
}

fn with_setting(path: &str, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("{path}: {error}; correct ottla.audit.log.file"))
}

fn open(path: &Path) -> io::Result<File> {
    OpenOptions::new().append(true).create(true).mode(0o600).open(path)
}

fn line(event: &AuditEvent<'_>, forwarder: Option<&Forwarder>, node_id: i32) -> String {
    let field = |text: &str| text.chars().take(FIELD_CHARS_MAX).collect::<String>();
    let kind = match event.kind {
        AuditKind::Authentication => "authentication",
        AuditKind::Authorization => "authorization",
        _ => "change",
    };
    let outcome = match event.outcome {
        AuditOutcome::Success => "success",
        AuditOutcome::Failure => "failure",
        AuditOutcome::Denied => "denied",
        _ => "unknown",
    };
    let mut object = json!({
        "timestamp": wall_time().0,
        "node": node_id,
        "event": kind,
        "outcome": outcome,
        "principal": event.actor.principal.map(field),
        "address": event.actor.address.to_canonical().to_string(),
        "listener": event.actor.listener,
        "client_id": field(event.actor.client_id),
        "action": field(event.action),
        "resource_type": event.resource.map(|(kind, _)| kind.to_ascii_uppercase().replace(['-', ' '], "_")),
        "resource_name": event.resource.map(|(_, name)| field(name)),
        "detail": field(event.detail),
    });
    if let (Some(sender), Some(object)) = (forwarder, object.as_object_mut()) {
        let sender =
            json!({"principal": field(&sender.principal), "address": sender.address.to_string()});
        object.insert("forwarded_by".to_owned(), sender);
    }
    format!("{}\n", escape_json(&object.to_string()))
}

#[cfg(test)]
mod tests {
    use ottla_broker::observability::audit::AuditActor;
    use serde_json::Value;

    use super::*;

    fn event(kind: AuditKind, name: &str) -> AuditEvent<'_> {
        let actor = AuditActor {
            principal: Some("User:a"),
            address: [127, 0, 0, 1].into(),
            listener: "L",
            client_id: "",
        };
        let resource = Some(("topic", name));
        AuditEvent {
            kind,
            outcome: AuditOutcome::Denied,
            actor,
            action: "read",
            resource,
            detail: "",
        }
    }

    fn read(path: &Path) -> Vec<Value> {
        let text = std::fs::read_to_string(path).unwrap();
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    #[test]
    fn a_blocked_writer_does_not_block_the_shutdown() {
        let (log, (release, blocked)) = (AuditLog::default(), std::sync::mpsc::channel::<()>());
        let shared = Shared { node_id: 1, queue: Mutex::default(), changed: Condvar::new() };
        log.shared.get_or_init(|| Arc::new(shared));
        *log.thread.lock() =
            Some(std::thread::spawn(move || _ = blocked.recv_timeout(STOP_TIMEOUT * 30)));
        log.stop();
        assert!(release.send(()).is_ok(), "the shutdown waited for the writer");
    }

    #[test]
    fn a_flood_of_denials_is_counted_and_displaces_no_change() {
        let dir = ottla_testkit::scratch("audit-flood");
        let (path, log) = (dir.join("audit.log"), AuditLog::default());
        log.start(path.to_str().unwrap(), 1).unwrap();
        (0..30_000).for_each(|_| log.record(&event(AuditKind::Authorization, "t"), None));
        log.record(&event(AuditKind::Change, "line\n\"break"), None);
        log.stop();
        let lines = read(&path);
        let denials = lines.iter().filter(|line| line["event"] == "authorization").count() as u64;
        let reported: u64 = lines.iter().filter_map(|line| line["count"].as_u64()).sum();
        assert!(reported > 0);
        assert_eq!((denials + reported, log.dropped()), (30_000, reported));
        assert!(lines.iter().any(|line| line["resource_name"] == "line\n\"break"));
        assert_eq!(path.metadata().unwrap().mode() & 0o777, 0o600);
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    fn a_line_has_no_control_character_and_keeps_its_meaning() {
        let name = "a\u{1b}\u{7f}\u{9b}\u{202e}";
        let text = line(&event(AuditKind::Authorization, name), None, 1);
        assert!(text.trim_end().bytes().all(|byte| matches!(byte, b' '..=b'~')), "{text:?}");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap()["resource_name"], name);
    }

    #[test]
    fn a_rotated_file_is_replaced() {
        let dir = ottla_testkit::scratch("audit-rotation");
        let (path, log) = (dir.join("audit.log"), AuditLog::default());
        log.start(path.to_str().unwrap(), 1).unwrap();
        std::fs::rename(&path, dir.join("audit.log.1")).unwrap();
        log.record(&event(AuditKind::Change, "t"), None);
        log.stop();
        assert_eq!(read(&path).len(), 1);
        std::fs::remove_dir_all(dir).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn failed_writes_are_counted() {
        let full = AuditLog::default();
        full.start("/dev/full", 1).unwrap();
        full.record(&event(AuditKind::Change, "t"), None);
        full.stop();
        assert_eq!(full.dropped(), 1);
    }
}
