//! A response without the result of a requested item fails the command.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use ottla_protocol::codec::ApiRequest;
use ottla_protocol::frame::encode_response;
use ottla_protocol::messages::*;

use crate::support::ports::free_ports;
use crate::support::{AUTHORIZER, OTTLA, run_command, scratch, start_with};

/// Returns the response to a request frame, or `None` to leave the request to the broker.
type Intercept = fn(&[u8]) -> Option<Vec<u8>>;

/// Responds to the requests of one API without an error and without results.
fn empty<R: ApiRequest<Response: Default>>(frame: &[u8]) -> Option<Vec<u8>> {
    let [key, version] = [4, 6].map(|at| i16::from_be_bytes([frame[at], frame[at + 1]]));
    let id = i32::from_be_bytes(frame[8..12].try_into().unwrap());
    let response = || encode_response(R::API, version, id, &R::Response::default()).unwrap();
    (key == R::API.key()).then(|| response().bytes.to_vec())
}

fn read_frame(mut stream: &TcpStream) -> io::Result<Vec<u8>> {
    let mut size = [0; 4];
    stream.read_exact(&mut size)?;
    let mut frame = size.to_vec();
    stream.take(u32::from_be_bytes(size).into()).read_to_end(&mut frame)?;
    Ok(frame)
}

fn relay(mut client: &TcpStream, broker: &str, intercept: &Mutex<Intercept>) -> io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    loop {
        let request = read_frame(client)?;
        let intercept = *intercept.lock().unwrap();
        if let Some(response) = intercept(&request) {
            client.write_all(&response)?;
        } else {
            broker.write_all(&request)?;
            client.write_all(&read_frame(&broker)?)?;
        }
    }
}

/// Starts a proxy for `broker`. Returns its address, and its interceptor for the test to replace.
fn start_proxy(broker: String) -> (String, Arc<Mutex<Intercept>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let intercept = Arc::new(Mutex::<Intercept>::new(|_| None));
    let shared = Arc::clone(&intercept);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let (broker, intercept) = (broker.clone(), Arc::clone(&shared));
            std::thread::spawn(move || relay(&client, &broker, &intercept));
        }
    });
    (address, intercept)
}

const CASES: &[(Intercept, &str)] = &[
    (empty::<DeleteGroupsRequest>, "group delete billing"),
    (empty::<AlterUserScramCredentialsRequest>, "user add alice"),
    (empty::<DescribeUserScramCredentialsRequest>, "user remove alice"),
    (empty::<CreateAclsRequest>, "acl add alice read topic other"),
    (empty::<DeleteAclsRequest>, "kafka-acls --remove --topic other --force"),
    (
        empty::<AlterClientQuotasRequest>,
        "kafka-configs --alter --user a --add-config producer_byte_rate=9999",
    ),
    (empty::<CreatePartitionsRequest>, "kafka-topics --alter --topic orders --partitions 2"),
    (
        empty::<ElectLeadersRequest>,
        "kafka-leader-election --election-type preferred --topic orders --partition 0",
    ),
    (
        empty::<AlterPartitionReassignmentsRequest>,
        "kafka-reassign-partitions --execute --reassignment-json-file plan",
    ),
    (empty::<DeleteRecordsRequest>, "topic trim-prefix orders --offset 1 --execute"),
    (empty::<OffsetCommitRequest>, "group reset billing --to latest --execute"),
    (
        empty::<OffsetDeleteRequest>,
        "kafka-consumer-groups --delete-offsets --group billing --topic orders",
    ),
    (empty::<AlterShareGroupOffsetsRequest>, "group reset queue --to latest -t orders --execute"),
    (
        empty::<DeleteShareGroupOffsetsRequest>,
        "kafka-share-groups --delete-offsets --group queue --topic orders",
    ),
    (empty::<DescribeShareGroupOffsetsRequest>, "group lag queue"),
    (empty::<DescribeGroupsRequest>, "group describe billing"),
    (empty::<ListOffsetsRequest>, "group lag billing --max 0"),
    (empty::<ListOffsetsRequest>, "kafka-get-offsets --topic orders"),
    (empty::<DescribeProducersRequest>, "txn list --hanging"),
    (empty::<DescribeTransactionsRequest>, "txn describe payments"),
    (empty::<DescribeConfigsRequest>, "cluster health"),
    (empty::<DescribeQuorumRequest>, "cluster health"),
];

#[test]
fn an_empty_response_is_no_success() {
    let [port, controller] = free_ports(2)[..] else { panic!() };
    let (proxy, intercept) = start_proxy(format!("127.0.0.1:{port}"));
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}");
    let advertised = format!("PLAINTEXT://{proxy}");
    let own = [("listeners", listeners.as_str()), ("advertised.listeners", &advertised)];
    let _node = start_with(scratch("missing-results"), controller, &[own, AUTHORIZER].concat());
    let home = scratch("missing-results-files");
    let plan =
        r#"{"version": 1, "partitions": [{"topic": "orders", "partition": 0, "replicas": [1]}]}"#;
    std::fs::write(home.join("plan"), plan).unwrap();
    let run = |line: &str| {
        let mut command = std::process::Command::new(OTTLA);
        command.current_dir(&home).args(line.split(' ')).args(["--bootstrap-server", &proxy]);
        let done = run_command(command, b"password\n");
        (done.code, done.out + &done.err)
    };
    for line in [
        "topic create orders -p 1",
        "topic produce orders a b",
        "group reset billing --to earliest -t orders --execute",
        "kafka-share-groups --reset-offsets --group queue --topic orders --to-earliest --execute",
    ] {
        let (code, printed) = run(line);
        assert_eq!(code, 0, "{line}: {printed}");
    }
    let mut wrong = Vec::new();
    for (empty, line) in CASES {
        *intercept.lock().unwrap() = *empty;
        let (code, printed) = run(line);
        if code != 1 || !printed.contains("returned no result") {
            wrong.push(format!("{line}: exit code {code}: {printed}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
