//! The behavior that callers rely on. Each implementation includes this file as a module of its own.

use std::fs::File;
use std::io::{self, IoSlice, Read};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;
use std::process::{Command, Stdio};

use super::*;
use crate::{Errno, Signal, SocketBuffer, is_unsupported, open_files_limit, user_id};

/// Whether the implementation has every capability. The other must report each missing one.
fn is_linux() -> bool {
    NAME == "linux"
}

/// An open file without a name.
fn file(content: &[u8]) -> File {
    let file = tempfile::tempfile().unwrap();
    file.write_all_at(content, 0).unwrap();
    file
}

/// The client's and the server's end of a loopback connection.
fn connection() -> (TcpStream, TcpStream) {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    (client, listener.accept().unwrap().0)
}

fn read_to_end(mut from: impl Read) -> Vec<u8> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes).unwrap();
    bytes
}

#[test]
fn an_alarm_expires_at_the_time_that_was_set_last() {
    let (alarm, delay) = (Alarm::new().unwrap(), std::time::Duration::from_millis(20));
    alarm.set(Some(std::time::Duration::ZERO));
    alarm.wait();
    let started = std::time::Instant::now();
    alarm.set(Some(delay / 20));
    alarm.set(None);
    std::thread::scope(|scope| {
        scope.spawn(|| alarm.set(Some(delay)));
        alarm.wait();
    });
    assert!(started.elapsed() >= delay);
}

#[test]
fn a_running_thread_is_runnable_if_its_state_is_known() {
    assert_eq!(ThreadState::of_current_thread().is_runnable(), is_linux().then_some(true));
}

#[test]
fn random_bytes_fill_a_buffer_of_any_size() {
    random_bytes(&mut []).unwrap();
    let mut bytes = [0; 1008];
    random_bytes(&mut bytes).unwrap();
    let blocks: std::collections::BTreeSet<_> = bytes.chunks(16).chain([&[0; 16][..]]).collect();
    assert_eq!(blocks.len(), 1008 / 16 + 1);
}

#[test]
fn a_vectored_write_takes_a_prefix_of_any_number_of_parts() {
    let bytes: Vec<u8> = (0..3000).map(|index| index as u8).collect();
    for count in [0, 1, 2, 3000] {
        let file = file(b"head");
        let parts: Vec<_> = bytes[..count].chunks(1).map(IoSlice::new).collect();
        let written = write_parts_at(&file, &parts, 4).unwrap();
        assert_eq!(written, count.min(1024));
        assert_eq!(read_to_end(&file), [b"head", &bytes[..written]].concat());
    }
}

#[test]
fn files_and_directories_are_synced_and_a_failure_is_reported() {
    let (file, directory) = (file(b"data"), File::open(std::env::temp_dir()).unwrap());
    sync_data(&file).unwrap();
    sync_all(&file).unwrap();
    sync_all(&directory).unwrap();
    let pipe = File::from(std::os::fd::OwnedFd::from(io::pipe().unwrap().1));
    assert!(sync_data(&pipe).is_err() && sync_all(&pipe).is_err());
    // A pipe's file system has nothing to write, so this does not wait for other programs' data.
    assert_eq!(
        sync_file_system(&pipe).map_err(is_unsupported),
        is_linux().then_some(()).ok_or(true)
    );
    assert!(!sync_file_system_reports_errors(&pipe) && !is_memory_backed(&pipe));
    assert!(is_linux() || !sync_file_system_reports_errors(&directory));
}

#[test]
fn a_read_that_must_not_wait_returns_the_bytes_or_says_why_not() {
    let (file, mut buf) = (file(b"0123456789"), [0; 4]);
    match read_nowait(file.as_fd(), &mut buf, 3) {
        Ok(count) => assert_eq!(&buf[..count], b"3456"),
        Err(error) => assert!(is_unsupported(error) || (is_linux() && error == Errno::AGAIN)),
    }
    advise_random(&file);
    drop_cached(&file, 0, 4096);
    assert_eq!(read_to_end(&file), b"0123456789", "advice keeps unsynced data");
}

#[test]
fn the_space_of_a_file_system_is_plausible() {
    let found = space(&std::env::temp_dir()).unwrap();
    assert!(0 < found.available_bytes && found.available_bytes <= found.total_bytes);
    assert_eq!(space("/none/such".as_ref()).unwrap_err().kind(), io::ErrorKind::NotFound);
}

#[test]
fn bytes_and_files_arrive_in_order_or_the_caller_is_told_to_copy() {
    let ((client, server), file) = (connection(), file(b"0123456789"));
    let socket = server.as_fd();
    let corked = set_cork(socket, true);
    assert_eq!(send(socket, &[IoSlice::new(b"a")], true), Ok(1));
    assert_eq!(send(socket, &[IoSlice::new(b"b"), IoSlice::new(b"cd")], false), Ok(3));
    let sent = send_file(socket, file.as_fd(), 2, 3);
    let marked = set_receive_low_mark(socket, 100);
    if is_linux() {
        assert_eq!((corked, sent, set_cork(socket, false)), (Ok(()), Ok(3), Ok(())));
        marked.unwrap();
    } else {
        assert!(corked.is_err_and(is_unsupported) && sent.is_err_and(is_unsupported));
        assert_eq!(marked.unwrap_err().kind(), io::ErrorKind::Unsupported);
    }
    server.shutdown(Shutdown::Write).unwrap();
    assert_eq!(read_to_end(client), if is_linux() { &b"abcd234"[..] } else { b"abcd" });
    assert_eq!(send(socket, &[IoSlice::new(b"e")], false), Err(Errno::PIPE));
}

#[test]
fn a_socket_buffer_of_any_size_is_accepted() {
    let (client, _server) = connection();
    let socket = socket2::SockRef::from(&client);
    for buffer in [SocketBuffer::Send, SocketBuffer::Receive] {
        let sizes = [0, 64 << 10, i32::MAX as u32].map(|bytes| {
            set_buffer_size(client.as_fd(), buffer, bytes).unwrap();
            match buffer {
                SocketBuffer::Send => socket.send_buffer_size().unwrap(),
                SocketBuffer::Receive => socket.recv_buffer_size().unwrap(),
            }
        });
        assert!(sizes[0] < sizes[1] && sizes[1] < sizes[2], "{buffer:?}: {sizes:?}");
    }
}

#[test]
fn a_reserved_port_serves_listeners_in_turn_and_is_assigned_to_no_other_socket() {
    let reserved: Vec<_> = (0..100).map(|_| reserve_port().unwrap()).collect();
    let ports: std::collections::BTreeSet<_> = reserved.iter().map(|port| port.port()).collect();
    assert_eq!(ports.len(), reserved.len());
    // The standard library sets `SO_REUSEADDR`.
    let address = (Ipv4Addr::LOCALHOST, reserved[0].port());
    for _ in 0..3 {
        let listener = TcpListener::bind(address).unwrap();
        let _client = TcpStream::connect(address).unwrap();
        drop(listener.accept().unwrap());
        assert!(TcpListener::bind(address).is_err());
        // A process that another test is spawning may hold a copy of the descriptor for a moment.
        let _ = socket2::SockRef::from(&listener).shutdown(Shutdown::Both);
    }
    if cfg!(target_os = "linux") {
        for _ in 0..2000 {
            let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
            assert!(!ports.contains(&other.local_addr().unwrap().port()));
        }
    }
}

#[test]
fn the_user_of_a_connection_is_correct_or_unknown() {
    let (client, server) = connection();
    let (peer, port) = (server.peer_addr().unwrap(), server.local_addr().unwrap().port());
    assert_eq!(loopback_peer_user(peer, port), is_linux().then(user_id));
    assert_eq!(loopback_peer_user(peer, port ^ 1), None);
    client.shutdown(Shutdown::Both).unwrap();
    assert_eq!(loopback_peer_user(peer, port), None);
}

#[test]
fn a_measurement_is_plausible_or_absent_but_never_a_false_zero() {
    let usage = process_usage();
    assert!(usage.cpu_seconds.is_some_and(|seconds| (0.0..3600.0).contains(&seconds)));
    for value in [usage.resident_bytes, usage.virtual_bytes, usage.threads, usage.descriptors] {
        assert_eq!(value.is_some(), is_linux() || cfg!(target_os = "macos"), "{usage:?}");
        assert_ne!(value, Some(0), "{usage:?}");
    }
    assert!(physical_memory_bytes().unwrap() > 64 << 20);
    assert!(memory().is_none_or(|found| found.available_bytes <= found.total_bytes));
    let present = [
        memory().is_some(),
        dirty_bytes().is_some(),
        pid_space().is_some(),
        cpu_seconds_of(std::process::id()).is_ok(),
        abstract_socket_address(b"name").is_ok(),
    ];
    assert_eq!(present, [is_linux(); 5]);
    // These depend on the machine even on Linux.
    let optional =
        [io_counters().is_some(), cgroup_memory_limit().is_some(), default_gateway().is_some()];
    assert!(is_linux() || optional == [false; 3]);
}

#[test]
fn the_raised_open_file_limit_is_in_effect() {
    let raised = raise_open_files_limit().unwrap();
    assert!(raised >= 256 && open_files_limit().is_none_or(|limit| limit >= raised));
}

#[test]
fn a_process_of_this_executable_is_found_and_signaled_or_the_search_fails() {
    const WAITS: &str = "OTTLA_TEST_SIBLING";
    if std::env::var_os(WAITS).is_some() {
        read_to_end(io::stdin());
        return;
    }
    if !is_linux() {
        assert_eq!(siblings().unwrap_err().kind(), io::ErrorKind::Unsupported);
        return;
    }
    let name = "linux::contract::a_process_of_this_executable";
    let mut command = Command::new(std::env::current_exe().unwrap());
    command.arg(name).env(WAITS, "1").current_dir("/");
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    // The first output shows that the child has its own command line.
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    let found: Vec<Sibling> = siblings().unwrap();
    assert!(found.iter().all(|sibling| sibling.pid.cast_unsigned() != std::process::id()));
    let sibling = found.iter().find(|sibling| sibling.pid.cast_unsigned() == child.id()).unwrap();
    assert_eq!(sibling.arguments[1..], [name]);
    assert_eq!(sibling.directory.as_deref(), Some("/".as_ref()));
    sibling.signal(Signal::KILL).unwrap();
    assert_eq!(child.wait().unwrap().code(), None);
    assert_eq!(sibling.signal(Signal::KILL), Err(Errno::SRCH));
}

#[test]
fn allocation_extends_a_file_with_blocks() {
    let file = file(b"");
    match allocate(&file, 0, 1 << 20) {
        Ok(()) => {
            assert!(std::os::unix::fs::MetadataExt::blocks(&file.metadata().unwrap()) >= 2048)
        }
        Err(error) => assert!(is_unsupported(error), "{error}"),
    }
}

#[test]
fn a_mount_id_is_stable_and_absent_for_an_unknown_file_system() {
    let id = mount_id(&std::env::temp_dir());
    assert!(is_linux() || id.is_none());
    assert_eq!(mount_id(&std::env::temp_dir().join(".")), id);
    assert_eq!(mount_id("/proc".as_ref()), None);
}

#[test]
fn free_pages_between_live_allocations_are_released() {
    limit_heaps(1 << 30);
    if !(is_linux() && cfg!(target_env = "gnu")) {
        return release_free_memory();
    }
    let blocks: Vec<_> = (0..4096).map(|_| std::hint::black_box(vec![1_u8; 32 << 10])).collect();
    let kept: Vec<_> = blocks.into_iter().step_by(16).collect();
    let before = process_usage().resident_bytes.unwrap();
    register_thread_heap();
    release_free_memory();
    let after = process_usage().resident_bytes.unwrap();
    assert!(after + (32 << 20) < before, "{before} bytes before, {after} after");
    assert!(kept.iter().flatten().all(|byte| *byte == 1));
}

#[test]
fn a_device_supports_no_snapshots() {
    assert!(!supports_snapshots(&std::fs::File::open("/dev/null").unwrap()));
}
