//! Collects warnings for a report instead of logging them.

use std::fmt::Debug;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::{Context, SubscriberExt};

/// Runs `work`, and returns the distinct warnings that it logs on this thread.
pub(crate) fn capture_warnings(work: impl FnOnce()) -> Vec<String> {
    let warnings = Arc::default();
    let subscriber = tracing_subscriber::registry().with(Capture(Arc::clone(&warnings)));
    tracing::subscriber::with_default(subscriber, work);
    std::mem::take(&mut *warnings.lock())
}

struct Capture(Arc<Mutex<Vec<String>>>);

impl<S: Subscriber> Layer<S> for Capture {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() > Level::WARN {
            return;
        }
        let mut parts = Vec::new();
        event.record(&mut |field: &Field, value: &dyn Debug| match field.name() {
            "message" => parts.insert(0, format!("{value:?}")),
            name => parts.push(format!("{name}={value:?}")),
        });
        let (warning, mut warnings) = (parts.join(" "), self.0.lock());
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }
}
