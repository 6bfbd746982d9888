//! A shell whose default profile selects another cluster, and into which a test pastes advised commands.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;

use ottla_client::advice::{command_start, with_start};
use ottla_client::text::shell_word;

use super::super::Node;
use super::super::administration::secured;
use super::source;
use super::state::{self, State};
use crate::support::ports::free_ports;
use crate::support::process::NodeProcess;
use crate::support::{Done, OTTLA, fresh, run_command, scratch, until};

/// The client configuration that selects the cluster. It has the password of a super user.
pub(super) const SELECTOR: &str = "root's $cluster.properties";
const PASSWORD: &str = "correct-horse-battery";
/// The same user and password for the registry.
const AUTHORIZATION: &str = "Authorization: Basic cm9vdDpjb3JyZWN0LWhvcnNlLWJhdHRlcnk=\r\n";
/// Every subcommand starts a line of this file.
const INTERFACES: &str =
    include_str!("../../../../../../../integration-tests/interfaces/commands.txt");

pub(super) struct Shell {
    /// The first node of the selected cluster.
    pub(super) node: Node,
    /// The address of its listener with authentication.
    pub(super) clients: String,
    pub(super) controller: String,
    pub(super) registry: String,
    /// The directory of its remote storage.
    pub(super) store: PathBuf,
    /// The working directory, which also has the profiles.
    pub(super) home: PathBuf,
    /// Stands for the broker, the registry and the admin listener of the default profile. No command may connect to it.
    default_cluster: TcpListener,
    code: String,
    /// The commands that the code advises.
    advised: Vec<String>,
    /// The subcommands that have run.
    ran: RefCell<BTreeSet<String>>,
}

/// A command that a message advises.
#[must_use]
pub(super) struct Advice<'a> {
    shell: &'a Shell,
    subcommand: String,
    line: String,
}

impl Shell {
    pub(super) fn start() -> Self {
        let addresses = Vec::from_iter(free_ports(2).iter().map(|it| format!("127.0.0.1:{it}")));
        let [controller, registry] = addresses.try_into().unwrap();
        let store = scratch("advice-store");
        let settings = [
            &format!(
                "listeners=PLAINTEXT://127.0.0.1:0,CLIENT://127.0.0.1:0,CONTROLLER://{controller}"
            ),
            &format!("controller.quorum.voters=1@{controller}"),
            &format!("ottla.schema.registry.listener={registry}"),
            &format!("ottla.remote.storage.url={}", store.display()),
            "remote.log.storage.system.enable=true",
            "remote.log.manager.task.interval.ms=100",
            "rlmm.config.remote.log.metadata.topic.num.partitions=1",
            "share.coordinator.state.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "transaction.partition.verification.enable=false",
            "group.initial.rebalance.delay.ms=0",
            "delegation.token.secret.key=key",
            "errors.deadletterqueue.topic.name.prefix=-",
        ];
        let node = secured("advice-node", &settings);
        node.set_password("root", PASSWORD);
        let code = source::product_code();
        let shell = Self {
            clients: node.process.logged(" CLIENT ", ','),
            node,
            controller,
            registry,
            store,
            home: scratch("advice-home"),
            default_cluster: TcpListener::bind("127.0.0.1:0").unwrap(),
            advised: source::advised_commands(&code),
            code,
            ran: RefCell::default(),
        };
        shell.default_cluster.set_nonblocking(true).unwrap();
        shell.configure_clients();
        until("the registry", || shell.run(&["schema", "list"]).code == 0);
        shell
    }

    fn configure_clients(&self) {
        let selector = format!(
            "bootstrap.servers={}\nschema.registry.url=http://{}\nottla.admin.listener={}\n\
             security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"root\" password=\"{PASSWORD}\";\n",
            self.clients, self.registry, self.node.admin
        );
        self.write(SELECTOR, &selector);
        let other = self.default_cluster.local_addr().unwrap();
        self.script(&format!(
            "ottla profile create production -b {other} && ottla profile use production && \
             ottla profile set production schema.registry.url=http://{other} ottla.admin.listener={other}"
        ));
    }

    pub(super) fn write(&self, name: &str, text: &str) {
        fs::write(self.home.join(name), text).unwrap();
    }

    /// Runs a command on the selected cluster.
    pub(super) fn run(&self, words: &[&str]) -> Done {
        let words = Vec::from_iter(words.iter().map(|word| shell_word(word))).join(" ");
        run_command(self.bash(&format!("{} {words}", selection())), b"pw\n")
    }

    /// Like [`Self::run`], for a command that must succeed. Returns all that it prints.
    #[track_caller]
    pub(super) fn ok(&self, words: &[&str]) -> String {
        let done = self.run(words);
        assert_eq!(done.code, 0, "{words:?}: {}{}", done.out, done.err);
        done.out + &done.err
    }

    /// Runs a script that must succeed. Returns all that it prints.
    #[track_caller]
    pub(super) fn script(&self, script: &str) -> String {
        let done = run_command(self.bash(script), b"pw\n");
        assert_eq!(done.code, 0, "{script}: {}{}", done.out, done.err);
        done.out + &done.err
    }

    /// Returns all that a command prints for the selected cluster, whatever its exit code.
    pub(super) fn output(&self, words: &[&str]) -> String {
        let done = self.run(words);
        done.out + &done.err
    }

    /// Returns the message's first command that contains `part`. It stands between backquotes, or on its own line.
    #[track_caller]
    pub(super) fn printed(&self, message: &str, part: &str) -> Advice<'_> {
        assert!(!message.contains(PASSWORD), "{message}");
        let mut commands = message.split(['`', '\n']).map(str::trim);
        let line = commands.find(|it| it.starts_with("ottla ") && it.contains(part));
        let line = line.unwrap_or_else(|| panic!("no command with {part:?} in:\n{message}"));
        let after_selection = line.find(part).map(|start| &line[start..]).unwrap();
        Advice { shell: self, subcommand: subcommand(after_selection), line: line.to_owned() }
    }

    /// Returns a command of the source, for a message that is expensive to provoke. It gets the selection as a
    /// node's message does.
    #[track_caller]
    pub(super) fn in_source(&self, template: &str) -> Advice<'_> {
        let is_advised = self.advised.iter().any(|it| it == template);
        assert!(is_advised, "no message advises {template:?}");
        let line = with_start(&format!("`ottla {template}"), &selection()).replacen('`', "", 1);
        Advice { shell: self, subcommand: subcommand(template), line }
    }

    /// Like [`Self::in_source`], for a `kafka-*` tool with the `arguments` that follow its selection.
    #[track_caller]
    pub(super) fn tool_in_source(&self, tool: &str, arguments: &str) -> Advice<'_> {
        assert!(
            self.code.contains(&format!("}} {arguments}`")),
            "no message advises {arguments:?}"
        );
        self.in_source(tool).and(&format!("{} {arguments}", self.tool_selection()))
    }

    pub(super) fn tool_selection(&self) -> String {
        format!("--bootstrap-server {} --command-config {}", self.clients, shell_word(SELECTOR))
    }

    /// Starts a command that continues in the background.
    pub(super) fn spawn(&self, line: &str) -> NodeProcess {
        NodeProcess::spawn(
            &mut self.bash(&format!("exec {line}")),
            scratch(&fresh("advice-log")).join("log"),
        )
    }

    /// The subcommands that a message advises, but that have not run.
    pub(super) fn missing_runs(&self) -> BTreeSet<String> {
        let ran = self.ran.borrow();
        let advised = self.advised.iter().map(|it| subcommand(it));
        // A message may name only a group of subcommands, such as `ottla quota`.
        let has_run =
            |name: &str| ran.iter().any(|it| format!("{it} ").starts_with(&format!("{name} ")));
        advised.filter(|name| !has_run(name)).collect()
    }

    fn bash(&self, script: &str) -> Command {
        let directory = Path::new(OTTLA).parent().unwrap().display();
        let mut bash = Command::new("bash");
        bash.args(["-c", script]).current_dir(&self.home).env_clear().env("HOME", &self.home);
        bash.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap()));
        bash
    }

    fn state(&self) -> State {
        let mut state = state::of_cluster(&self.node.broker);
        state.extend(state::of_registry(&self.registry, AUTHORIZATION));
        state.extend(state::of_files(&self.home));
        state
    }
}

impl Advice<'_> {
    /// Fills in a placeholder.
    #[track_caller]
    pub(super) fn with(mut self, placeholder: &str, value: &str) -> Self {
        assert!(self.line.contains(placeholder), "no {placeholder} in {}", self.line);
        self.line = self.line.replace(placeholder, value);
        self
    }

    /// Appends the arguments that the message leaves to the user.
    pub(super) fn and(mut self, arguments: &str) -> Self {
        self.line = format!("{} {arguments}", self.line);
        self
    }

    /// Runs a command that must print `text`, and change nothing. Returns all that it prints.
    #[track_caller]
    pub(super) fn shows(&self, text: &str) -> String {
        let output = self.observe(&[], |line| self.shell.script(line));
        assert!(output.contains(text), "{} did not print {text:?}:\n{output}", self.line);
        output
    }

    /// Runs a command that must change only the state's lines that start with one of the `subjects`, and some
    /// for each. Returns all that it prints.
    #[track_caller]
    pub(super) fn changes(&self, subjects: &[&str]) -> String {
        self.observe(subjects, |line| self.shell.script(line))
    }

    /// Like [`Self::changes`], with a function that runs the command.
    #[track_caller]
    pub(super) fn observe<T>(&self, subjects: &[&str], run: impl FnOnce(&str) -> T) -> T {
        let Self { shell, subcommand, line } = self;
        let before = shell.state();
        let result = run(line);
        assert!(shell.default_cluster.accept().is_err(), "{line} reached the default cluster");
        // A coordinator or a broker may apply its part of a change after the command has ended.
        let mut changed = Vec::new();
        until(&format!("{line} changes each of {subjects:?}"), || {
            changed = Vec::from_iter(before.symmetric_difference(&shell.state()).cloned());
            subjects.iter().all(|subject| changed.iter().any(|item| item.starts_with(subject)))
        });
        changed.retain(|item| !subjects.iter().any(|subject| item.starts_with(subject)));
        assert!(changed.is_empty(), "{line} also changed {changed:#?}");
        shell.ran.borrow_mut().insert(subcommand.clone());
        result
    }
}

/// The start of a command for the selected cluster.
fn selection() -> String {
    command_start(&[("-C", SELECTOR.to_owned())])
}

/// Returns the longest subcommand that starts `words`, or their first word, which names a `kafka-*` tool.
fn subcommand(words: &str) -> String {
    let words = format!("{} ", words.replace('{', " "));
    let known = INTERFACES.lines().filter_map(|line| line.strip_prefix("ottla "));
    let longest = known.filter(|it| words.starts_with(&format!("{it} "))).max_by_key(|it| it.len());
    longest.or_else(|| words.split(' ').next()).unwrap().to_owned()
}
