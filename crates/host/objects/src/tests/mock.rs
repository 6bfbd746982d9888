//! A minimal HTTP server on loopback.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use parking_lot::Mutex;

#[derive(Debug, Clone)]
pub(super) struct Request {
    /// The method and the target, such as `GET /bucket/key`.
    pub(super) line: String,
    /// The header lines, in lower case.
    pub(super) headers: String,
    pub(super) body_bytes: u64,
    /// The start of the body.
    pub(super) body: String,
}

pub(super) struct Mock {
    pub(super) url: String,
    requests: Arc<Mutex<Vec<Request>>>,
}

impl Mock {
    /// Starts a server. If `respond` returns `None`, the request hangs.
    pub(super) fn start(respond: impl Fn(&Request) -> Option<String> + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let requests = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&requests);
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                let Ok(request) = read_request(&stream) else { continue };
                let response = respond(&request);
                received.lock().push(request);
                let _ = match response {
                    Some(response) => stream.write_all(response.as_bytes()),
                    None => io::copy(&mut stream, &mut io::sink()).map(drop),
                };
            }
        });
        Self { url, requests }
    }

    pub(super) fn requests(&self) -> Vec<Request> {
        self.requests.lock().clone()
    }
}

/// Returns a response. Each line of `headers` must end with CRLF.
pub(super) fn response(status: u16, headers: &str, body: &str) -> Option<String> {
    Some(format!(
        "HTTP/1.1 {status} Status\r\nConnection: close\r\nETag: \"1\"\r\n\
         Last-Modified: Thu, 01 Jan 2026 00:00:00 GMT\r\nContent-Length: {}\r\n{headers}\r\n{body}",
        body.len()
    ))
}

/// Returns an error response whose message repeats the request, as the stores do for a wrong signature.
pub(super) fn error(status: u16, code: &str, request: &Request) -> Option<String> {
    let Request { line, headers, .. } = request;
    let body = format!("<Error><Code>{code}</Code><Message>{line}\n{headers}</Message></Error>");
    response(status, "", &body)
}

/// Whether a store takes a request's condition as met by an object with this ETag.
pub(super) type Holds = fn(&str, &str) -> bool;

/// Serves whole reads and writes of one object, except for the requests to which `first` responds.
pub(super) fn conditional(
    holds: Holds,
    first: impl Fn(&Request) -> Option<String>,
) -> impl Fn(&Request) -> Option<String> {
    let object = Mutex::new((0, String::new()));
    move |request| {
        if let Some(response) = first(request) {
            return Some(response);
        }
        let (version, content) = &mut *object.lock();
        let etag = format!("\"v{version}\"");
        if request.line.starts_with("GET") {
            let found = response(200, &format!("x-goog-generation: {etag}\r\n"), content)?;
            return Some(found.replace("\"1\"", &etag));
        }
        let condition = request.headers.lines().find_map(|line| line.split_once("-match: "));
        if condition.is_some_and(|(_, sent)| !holds(sent, &etag)) {
            return error(412, "PreconditionFailed", request);
        }
        *version += 1;
        content.clone_from(&request.body);
        response(200, "", "")
    }
}

fn read_request(stream: &TcpStream) -> io::Result<Request> {
    let mut reader = BufReader::new(stream);
    let (mut line, mut headers) = (String::new(), String::new());
    reader.read_line(&mut line)?;
    while reader.read_line(&mut headers)? > 2 {}
    let headers = headers.to_lowercase();
    let length = headers.lines().find_map(|header| header.strip_prefix("content-length: "));
    let length = length.map_or(0, |length| length.parse().unwrap());
    let mut body = Vec::new();
    let body_bytes = io::copy(&mut reader.take(length), &mut body)?;
    body.truncate(4096);
    let body = String::from_utf8_lossy(&body).into_owned();
    Ok(Request { line: line.replace(" HTTP/1.1\r\n", ""), headers, body_bytes, body })
}
