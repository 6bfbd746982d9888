"""No process and no file remains, however the test runner ends. The fixture `sandbox` checks that."""

import gc
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from workload import produce

import ottla

RUNNER = """
import os, sys, ottla
broker, cluster = ottla.Broker(), ottla.Cluster()
{}
print("ready", flush=True)
sys.stdin.read()
"""


def test_fifty_brokers_start_on_threads_and_outlive_them(sandbox):
    with ThreadPoolExecutor(50) as pool:
        brokers = list(pool.map(lambda _: ottla.Broker(timeout=120), range(50)))
    assert len({broker.bootstrap_servers for broker in brokers}) == 50
    assert len(sandbox.processes()) == 100
    with ThreadPoolExecutor(10) as pool:
        list(pool.map(lambda broker: produce(broker.bootstrap_servers, "orders", [b"one"]), brokers))
        list(pool.map(ottla.Broker.shutdown, brokers))


@pytest.mark.parametrize("kill", [os.kill, os.killpg])
def test_nothing_remains_of_a_killed_runner(sandbox, kill):
    runner = sandbox.python(RUNNER.format(""))
    assert runner.stdout.readline() == "ready\n"
    assert len(sandbox.processes()) == 6
    kill(runner.pid, signal.SIGKILL)
    sandbox.until(lambda: not sandbox.leftovers())


def test_a_forked_child_does_not_keep_the_nodes_of_a_killed_runner(sandbox):
    runner = sandbox.python(RUNNER.format("if os.fork() == 0: sys.stdin.read(); os._exit(0)"))
    assert runner.stdout.readline() == "ready\n"
    runner.kill()
    sandbox.until(lambda: not sandbox.leftovers())


def test_the_exit_of_a_forked_child_leaves_the_nodes_to_the_parent(sandbox):
    runner = sandbox.python(RUNNER.format(
        "if os.fork() == 0: ottla.Broker().close(); broker.close(); sys.exit(broker.failure() or not broker.pid)\n"
        "assert os.wait()[1] == 0 and broker.pid and broker.data_dir.exists() and cluster.pid(1)"))
    assert runner.communicate()[0] == "ready\n"
    assert runner.returncode == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_nothing_remains_of_an_interrupted_start(sandbox, fake_binary, number):
    fake_binary("read line")
    # A background job inherits an ignored SIGINT.
    runner = sandbox.python("import signal, ottla; signal.signal(signal.SIGINT, signal.default_int_handler); ottla.Cluster(timeout=600)")
    sandbox.until(lambda: len(sandbox.processes()) == 4)
    os.killpg(runner.pid, number)
    assert runner.wait() == -number
    if number == signal.SIGKILL:
        sandbox.until(lambda: not sandbox.leftovers())


def test_garbage_collection_ends_a_broker(sandbox):
    ottla.Broker()
    gc.collect()


def test_no_signal_handler_or_descriptor_remains(sandbox):
    def state():
        return [signal.getsignal(number) for number in signal.valid_signals()], sorted(os.listdir("/dev/fd"))

    gc.collect()
    before = state()
    with ottla.Cluster() as cluster:
        assert state()[0] == before[0]
        cluster.restart_node(1)
    assert state() == before
