"""One broker: clients, restarts, settings and errors."""

import os
import signal
import socket
import subprocess
from importlib import metadata, resources

import pytest
from workload import consume, exercise, produce

import ottla

pytestmark = pytest.mark.usefixtures("sandbox")


def test_a_client_produces_consumes_in_a_group_and_commits_a_transaction():
    with ottla.Broker() as broker:
        exercise(broker.bootstrap_servers)


@pytest.mark.parametrize("end", ["stop", "kill"])
def test_a_restart_keeps_the_ports_and_the_records(end):
    with ottla.Broker() as broker:
        addresses = broker.listeners, broker.admin_address
        produce(broker.bootstrap_servers, "orders", [b"kept"])
        getattr(broker, end)()
        assert (broker.pid, broker.failure()) == (None, None)
        port = int(broker.bootstrap_servers.rpartition(":")[2])
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(("127.0.0.1", port))
        with socket.socket() as other, pytest.raises(OSError):
            other.bind(("127.0.0.1", port))
        broker.restart()
        assert (broker.listeners, broker.admin_address) == addresses
        assert consume(broker.bootstrap_servers, "orders", "group", 1) == [b"kept"]
    assert broker.log().count("ready after") == 2


def test_a_data_directory_outlives_its_broker(tmp_path):
    directory = tmp_path / "my $data"
    with ottla.Broker(data_dir=directory) as broker:
        produce(broker.bootstrap_servers, "orders", [b"kept"])
        broker.shutdown()
    with ottla.Broker(data_dir=directory) as broker:
        assert consume(broker.bootstrap_servers, "orders", "group", 1) == [b"kept"]


def test_a_directory_with_other_data_is_left_alone(tmp_path, monkeypatch):
    home = tmp_path / "home"
    (home / "backup-2024").mkdir(parents=True)
    monkeypatch.chdir(home)
    for data_dir, message in [(home, "but holds backup-2024"), ("", "empty data_dir")]:
        with pytest.raises(ottla.StartError, match=message):
            ottla.Broker(data_dir=data_dir)
    assert os.listdir(home) == ["backup-2024"]


def test_a_broker_does_not_notify_the_service_manager_of_the_runner(tmp_path, monkeypatch):
    # A socket's path must be short.
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NOTIFY_SOCKET", "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("notify")
        with ottla.Broker() as broker:
            broker.stop()
        with pytest.raises(BlockingIOError):
            manager.recv(100, socket.MSG_DONTWAIT)


@pytest.mark.parametrize("timeout", [0, 1e9, None])
def test_a_bad_timeout_is_rejected(timeout):
    with pytest.raises(ottla.StartError, match="rejected timeout"):
        ottla.Broker(timeout=timeout)


def test_a_data_directory_is_not_split_at_a_comma(tmp_path):
    with pytest.raises(ottla.StartError, match="cannot hold a comma"):
        ottla.Broker(data_dir=f"{tmp_path}/one,{tmp_path}/two")


def test_own_listeners_with_sasl_survive_a_restart_and_ps_shows_no_password(sandbox):
    config = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config":
            'org.apache.kafka.common.security.plain.PlainLoginModule required username="ann" password="secret" user_ann="secret";',
    }
    client = {"security.protocol": "SASL_PLAINTEXT", "sasl.mechanism": "PLAIN", "sasl.username": "ann", "sasl.password": "secret"}
    with ottla.Broker(config) as broker:
        servers, listeners = broker.bootstrap_servers, broker.listeners
        broker.restart()
        assert broker.listeners == listeners
        assert [line for line in sandbox.processes() if "jaas.config" in line and "user_ann" not in line]
        produce(servers, "orders", [b"authenticated"], **client)


@pytest.mark.parametrize("config, message", [
    ({"num.partitions": "many"}, "many.*num.partitions|num.partitions.*many"),
    ({"num.partition": 3, "ottla.log.level": "error"}, "num.partition is not a broker configuration key. Did you mean num.partitions"),
    ({"log.dirs": "elsewhere"}, "log.dirs: pass data_dir"),
    ({"num.partitions=3": ""}, "a key is a string without '='"),
    ({"num.partitions": None}, "its value is a NoneType"),
])
def test_a_bad_setting_raises_the_message(config, message):
    with pytest.raises(ottla.StartError, match=message):
        ottla.Broker(config)


def test_an_unrequested_exit_is_a_failure(sandbox):
    with ottla.Broker() as broker:
        os.kill(broker.pid, signal.SIGKILL)
        sandbox.until(broker.failure)
        broker.restart()
        assert broker.failure() is None
        os.kill(broker.pid, signal.SIGKILL)
        sandbox.until(broker.failure)
        with pytest.raises(ottla.Error, match="killed by signal 9"):
            broker.shutdown()
        with pytest.raises(ottla.Error, match="closed"):
            broker.restart()


def test_closing_is_no_failure_and_hides_none(sandbox):
    with ottla.Broker() as healthy, ottla.Broker() as crashed:
        os.kill(crashed.pid, signal.SIGKILL)
        sandbox.until(crashed.failure)
    assert healthy.failure() is None
    assert "killed by signal 9" in crashed.failure()


def test_a_setting_can_be_a_path(tmp_path):
    with ottla.Broker({"ottla.audit.log.file": tmp_path / "audit.log"}):
        assert (tmp_path / "audit.log").exists()


def test_a_broker_starts_under_gevent(sandbox):
    runner = sandbox.python("from gevent import monkey; monkey.patch_all(); import ottla; ottla.Broker().shutdown()")
    assert runner.wait(60) == 0


def test_a_missing_jaas_file_names_the_variable(monkeypatch, tmp_path):
    monkeypatch.setenv("KAFKA_OPTS", f"-Djava.security.auth.login.config={tmp_path}/absent")
    with pytest.raises(ottla.StartError, match="absent.*KAFKA_OPTS"):
        ottla.Broker()


def test_a_start_times_out_with_the_log(fake_binary):
    fake_binary("echo still loading >&2; read line")
    with pytest.raises(ottla.StartError, match="(?s)not ready after 3 s.*still loading"):
        ottla.Broker(timeout=3)


def test_a_large_log_does_not_block_the_node(fake_binary):
    fake_binary("yes line | head -n 200000 >&2; echo 'ottla: the last words' >&2; exit 1")
    with pytest.raises(ottla.StartError, match="^failed to start the broker: the last words$") as caught:
        ottla.Broker()
    assert caught.value.log.count("line") == 200000


def test_a_missing_binary_is_named(monkeypatch, tmp_path):
    monkeypatch.setenv("OTTLA_BIN", str(tmp_path / "absent"))
    with pytest.raises(ottla.StartError, match="OTTLA_BIN=.*absent"):
        ottla.Broker()


def test_the_package_has_its_binary_types_and_license(monkeypatch):
    monkeypatch.delenv("OTTLA_BIN", raising=False)
    monkeypatch.setenv("PATH", os.defpath)
    version = subprocess.run([ottla.binary(), "--version"], check=True, text=True, stdout=subprocess.PIPE).stdout
    assert version.split()[:2] == ["ottla", metadata.version("ottla")]
    assert resources.files("ottla").joinpath("py.typed").is_file()
    assert "LICENSE" in [file.name for file in metadata.files("ottla")]
    assert not metadata.requires("ottla")
