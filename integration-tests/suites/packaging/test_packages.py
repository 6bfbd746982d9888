"""What `make dist` builds, installed on this system, where an overlay in memory takes the changes; and `cargo install`."""

import shutil
import subprocess
import tempfile
from pathlib import Path

import pytest

pytestmark = [
    pytest.mark.tier("on-request"),
    pytest.mark.root,
    pytest.mark.static_binary,
    pytest.mark.timeout(1800),
    pytest.mark.exclusive("compiles the release binary"),
]

ROOT = Path(__file__).resolve().parents[3]
DIST = ROOT / ".build" / "dist"
# A root of its own for the words after it, with a network that has nothing but itself.
SYSTEM = r"""
set -e
ip link set lo up
mount -t tmpfs tmpfs /mnt
mkdir /mnt/upper /mnt/work /mnt/root
mount -t overlay overlay -o lowerdir=/,upperdir=/mnt/upper,workdir=/mnt/work /mnt/root
mount -t proc proc /mnt/root/proc
mount --bind /dev /mnt/root/dev
mkdir -p /mnt/root/packages
cp "$1"/* /mnt/root/packages/
exec env -i PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root chroot /mnt/root bash -exc "$2"
"""
# The unit's command as the unit's user, and what a person does first.
USE = r"""
command=$(sed -n 's/^ExecStart=//p' $unit)
systemd-analyze verify $unit ${unit%.service}-mirror.service
# Apply the unit's modes as systemd does, with its defaults.
setting() { sed -n "s/^$1=//p" $unit | grep . || echo "$2"; }
chmod "$(setting StateDirectoryMode 0755)" /var/lib/ottla
umask "$(setting UMask 0022)"
test "$(setting LogsDirectory) $(setting LogsDirectoryMode 0755)" = "ottla 0750"
cd /
setpriv --reuid ottla --regid ottla --init-groups $command > /tmp/log 2>&1 &
node=$!
until ottla health; do kill -0 $node || { cat /tmp/log; exit 1; }; sleep 0.1; done
ottla topic create greetings
ottla topic produce greetings hello
ottla topic consume greetings -n 1 -o json
test -z "$(find /var/lib/ottla /var/lib/ottla/greetings-0/* -maxdepth 0 -perm /o=rwx)"
man ottla-topic-create | cat
man ottla | cat
bash -c "source $completions; complete -p ottla"
kill $node
wait $node
echo the node has ended in order
"""


def install(steps):
    """Runs steps where nothing of them lasts, and returns what they print."""
    done = subprocess.run(
        ["unshare", "--mount", "--net", "--pid", "--fork", "--kill-child", "bash", "-c", SYSTEM, "system", DIST, steps],
        text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=120)
    if done.returncode:
        raise AssertionError(done.stdout[-3000:])
    for part in ('"value":"hello"', "ottla-topic-create(1)", "-F _ottla ottla", "\nthe node has ended in order\n"):
        assert part in done.stdout


@pytest.fixture(scope="module", autouse=True)
def packages():
    done = subprocess.run([ROOT / "scripts/release/dist"], text=True, stdin=subprocess.DEVNULL,
                          stdout=subprocess.PIPE, stderr=subprocess.STDOUT)
    assert done.returncode == 0, done.stdout[-3000:]


def test_the_debian_package_is_installed_and_runs():
    install(r"""
        dpkg --install /packages/ottla_*.deb
        test "$(stat -c '%U:%G %a' /etc/ottla/server.properties)" = "root:ottla 640"
        unit=/usr/lib/systemd/system/ottla.service
        completions=/usr/share/bash-completion/completions/ottla
        """ + USE + r"""
        echo '# mine' >> /etc/ottla/server.properties
        chmod 755 /var/lib/ottla
        dpkg --install --force-confdef /packages/ottla_*.deb
        test "$(stat -c %a /var/lib/ottla)" = 750
        grep '# mine' /etc/ottla/server.properties
        dpkg --purge ottla
        ! command -v /usr/bin/ottla
        ls /var/lib/ottla/greetings-0
        """)


def test_the_archive_is_installed_and_runs():
    """As docs/INSTALL.md says."""
    install(r"""
        cd /packages
        tar xf ottla-*.tar.gz
        cd ottla-*/
        cp -r bin lib share /usr/local/
        useradd --system --user-group ottla
        install -D -m 640 -g ottla server.properties /etc/ottla/server.properties
        install -d -o ottla -g ottla -m 750 /var/lib/ottla
        runuser -u ottla -- ottla storage format --standalone --config /etc/ottla/server.properties
        unit=/usr/local/lib/systemd/system/ottla.service
        completions=/usr/local/share/bash-completion/completions/ottla
        """ + USE)


def test_cargo_installs_the_command_from_a_repository():
    place = tempfile.mkdtemp(prefix="integration-cargo-")
    try:
        clone = f"{place}/clone"
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True, stdin=subprocess.DEVNULL)
        subprocess.run(["cargo", "install", "--debug", "--locked", "--root", place, "--git", f"file://{clone}", "ottla"],
                       check=True, stdin=subprocess.DEVNULL)
        out = subprocess.run([f"{place}/bin/ottla", "--version"], check=True, text=True, capture_output=True).stdout
        assert out.split()[0] == "ottla", "the version's first word"
    finally:
        shutil.rmtree(place)
