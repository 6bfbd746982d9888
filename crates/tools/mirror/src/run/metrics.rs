//! Serves `GET /metrics` in Prometheus's text format.

use std::fmt::Display;
use std::rc::Rc;
use std::time::Duration;

use futures_util::future::join_all;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode, header};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::progress::Summary;
use super::shared::Shared;
use crate::checkpoint::State;

const CONNECTIONS_MAX: usize = 16;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn serve(shared: Rc<Shared>, listener: TcpListener) {
    let respond = async |request: Request<_>| match request.uri().path() {
        "/metrics" => Response::builder()
            .header(header::CONTENT_TYPE, "text/plain; version=0.0.4")
            .body(render(&shared)),
        _ => Response::builder()
            .status(StatusCode::NOT_FOUND)
            .body("the metrics are at /metrics\n".to_owned()),
    };
    let worker = async |_| {
        loop {
            let Ok((stream, _)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let service = service_fn(respond);
            let connection = http1::Builder::new()
                .keep_alive(false)
                .serve_connection(TokioIo::new(stream), service);
            let _ = tokio::time::timeout(CONNECTION_TIMEOUT, connection).await;
        }
    };
    join_all((0..CONNECTIONS_MAX).map(worker)).await;
}

fn render(shared: &Shared) -> String {
    let summary = Summary::new(shared);
    let states = [State::Starting, State::Mirroring, State::Failing, State::Stopped];
    let states = states.map(|state| {
        (format!("{{state=\"{state}\"}}"), summary.partitions.get(&state).copied().unwrap_or(0))
    });
    let standby = ("{state=\"standby\"}".to_owned(), shared.standby.borrow().len());
    // The destination has accepted these topic names, so they need no escaping.
    let topics = || summary.topics.iter().map(|(name, lag)| (format!("{{topic=\"{name}\"}}"), lag));
    let seconds = |ms: i64| ms as f64 / 1000.0;
    [
        family("partitions", "Partitions by state.", states.into_iter().chain([standby])),
        family(
            "lag_records",
            "Offsets that remain to be copied, up to the high watermark.",
            topics().map(|(labels, lag)| (labels, lag.records)),
        ),
        family(
            "lag_seconds",
            "Time since the topic was known to be complete.",
            topics().map(|(labels, lag)| (labels, seconds(lag.ms))),
        ),
        family("records_total", "Copied records.", [("", shared.copied_records.get())]),
        family("bytes_total", "Copied bytes of batches.", [("", shared.copied_bytes.get())]),
        family(
            "problems",
            "Current problems, which the log describes.",
            [("", shared.problem_count())],
        ),
        family(
            "group_offsets_age_seconds",
            "Age of the copied group offsets.",
            summary.group_offsets_age_ms.map(|ms| ("", seconds(ms))),
        ),
    ]
    .concat()
}

fn family(
    name: &str,
    help: &str,
    samples: impl IntoIterator<Item = (impl Display, impl Display)>,
) -> String {
    let (name, kind) = (
        format!("ottla_mirror_{name}"),
        if name.ends_with("_total") { "counter" } else { "gauge" },
    );
    let mut text = format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    text.extend(samples.into_iter().map(|(labels, value)| format!("{name}{labels} {value}\n")));
    text
}
