//! The builders' `schema_registry`.

use std::io::{Write, read_to_string};
use std::net::TcpStream;

use ottla_embedded::Broker;

#[test]
fn the_registry_keeps_its_url_through_a_restart() {
    let broker = Broker::builder().schema_registry().start().unwrap();
    let url = broker.schema_registry_url().unwrap();
    for path in ["/subjects/a/versions", "/subjects/a"] {
        let (mut stream, body) = (
            TcpStream::connect(url.trim_start_matches("http://")).unwrap(),
            r#"{"schema":"\"int\""}"#,
        );
        write!(stream, "POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .unwrap();
        let response = read_to_string(stream).unwrap();
        assert!(response.contains(r#""id":1,"#), "{response}");
        broker.restart().unwrap();
    }
}
