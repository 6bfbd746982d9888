//! The manual's procedure that offboards a user, and the advice of `ottla user`.

use std::path::Path;
use std::process::Command;

use serde_json::json;

use super::{AUTHORIZER, Node, SASL, status};
use crate::support::ports::free_ports;
use crate::support::{Done, OTTLA, run_command, until};

const MECHANISMS: [&str; 2] = ["SCRAM-SHA-256", "SCRAM-SHA-512"];

/// A node whose directory has the `admin.properties` of a super user.
struct Site {
    node: Node,
    clients: String,
    registry: String,
}

/// A user name and a password, or a token's id and HMAC.
struct Login {
    name: String,
    secret: String,
    is_token: bool,
}

impl Login {
    fn of(user: &str) -> Self {
        Self { name: user.to_owned(), secret: "pw".to_owned(), is_token: false }
    }
}

impl Site {
    fn start(name: &str) -> Self {
        let registry = format!("127.0.0.1:{}", free_ports(1)[0]);
        let more = [
            AUTHORIZER,
            "sasl.enabled.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512",
            "listener.name.client.scram-sha-256.sasl.jaas.config=ScramLoginModule required;",
            "delegation.token.secret.key=key",
            "connection.failed.authentication.delay.ms=0",
            &format!("ottla.schema.registry.listener={registry}"),
        ];
        let node = Node::start(name, &[&SASL[..], &more].concat());
        let site = Self { clients: node.process.logged(" CLIENT ", ','), node, registry };
        for (user, file) in [("root", "admin"), ("payments", "payments"), ("other", "other")] {
            site.node.set_password(user, "pw");
            site.configure(file, &Login::of(user), MECHANISMS[1]);
        }
        site
    }

    fn configure(&self, file: &str, login: &Login, mechanism: &str) {
        let Login { name, secret, is_token } = login;
        let text = format!(
            "bootstrap.servers={}\nsecurity.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \
             username=\"{name}\" password=\"{secret}\" tokenauth=\"{is_token}\";\n",
            self.clients
        );
        std::fs::write(self.node.home.join(format!("{file}.properties")), text).unwrap();
    }

    fn run(&self, script: &str) -> Done {
        let directory = Path::new(OTTLA).parent().unwrap().display();
        let mut command = Command::new("bash");
        command.args(["-e", "-c", script]).current_dir(&self.node.home);
        command.env("PATH", format!("{directory}:{}", std::env::var("PATH").unwrap()));
        command.env("OTTLA_CLIENT_CONFIG", "admin.properties").env_remove("OTTLA_BROKERS");
        run_command(command, b"")
    }

    fn ok(&self, script: &str) -> Done {
        let done = self.run(script);
        assert_eq!(done.code, 0, "{script}\n{}{}", done.out, done.err);
        done
    }

    fn create_token(&self, requester: &str, options: &str) -> Login {
        let created = self.ok(&format!(
            "ottla kafka-delegation-tokens --bootstrap-server {} --command-config \
             {requester}.properties --create --max-life-time-period -1 {options}",
            self.clients
        ));
        tokens(&created.out).remove(0)
    }

    /// Whether each of the Kafka listener's mechanisms, the registry and, for a password, the console accept a login.
    fn accepts(&self, login: &Login) -> Vec<bool> {
        let mut results = Vec::new();
        for mechanism in MECHANISMS {
            self.configure("attempt", login, mechanism);
            results.push(self.run("ottla -C attempt.properties topic list").code == 0);
        }
        let basic = self.ok(&format!("printf %s '{}:{}' | base64", login.name, login.secret)).out;
        let basic = basic.replace('\n', "");
        let header = format!("Authorization: Basic {basic}\r\n");
        let response =
            crate::support::http(&self.registry, "GET /schemas/types HTTP/1.1", &header, "");
        results.push(status(&response) != 401);
        if !login.is_token {
            let credentials = json!({"user": login.name, "password": login.secret});
            results.push(status(&self.node.post("/api/v1/session", "", &credentials)) != 401);
        }
        results
    }

    fn await_rejection(&self, login: &Login) {
        until(&format!("{} is rejected", login.name), || !self.accepts(login).contains(&true));
    }
}

/// The tokens in the output of `kafka-delegation-tokens`.
fn tokens(output: &str) -> Vec<Login> {
    let token = |line: &str| {
        let mut words = line.split_whitespace().map(str::to_owned);
        let (name, secret) = words.next().zip(words.next())?;
        secret.ends_with("==").then_some(Login { name, secret, is_token: true })
    };
    output.lines().filter_map(token).collect()
}

#[test]
fn the_manual_ends_every_credential_that_a_user_knows() {
    let site = Site::start("offboarding");
    site.ok("ottla acl add payments CreateTokens user User:other");
    let revoked = [
        Login::of("payments"),
        site.create_token("payments", ""),
        site.create_token("payments", "--owner-principal User:other"),
        site.create_token("other", "--renewer-principal User:payments"),
    ];
    let unrelated = site.create_token("other", "");
    for login in &revoked {
        assert!(!site.accepts(login).contains(&false), "{}", login.name);
    }
    let page = include_str!("../../../../../../docs/ACLS.md");
    let (_, section) = page.split_once("\n## Offboard a user\n").unwrap();
    let blocks = section.split("\n## ").next().unwrap().split("```sh\n").skip(1);
    let steps: String = blocks.map(|block| block.split_once("```").unwrap().0).collect();
    let done = site.ok(&steps);
    assert!(done.err.contains("3 delegation token(s)"), "{}", done.err);
    assert!(done.out.contains("Total number of tokens : 0"), "{}", done.out);
    revoked.iter().for_each(|login| site.await_rejection(login));
    assert!(!site.accepts(&unrelated).contains(&false));
}

#[test]
fn the_advice_of_a_password_change_or_a_removal_revokes_the_tokens() {
    let site = Site::start("token-advice");
    for (user, change, exit_code) in
        [("payments", "echo new | ottla user add", 0), ("other", "ottla user remove", 1)]
    {
        let token = site.create_token(user, "");
        let done = site.run(&format!("{change} {user}"));
        assert_eq!(done.code, exit_code, "{}", done.err);
        let advice =
            done.err.replace("HOST:PORT", &site.clients).replace("FILE", "admin.properties");
        let [_, list, _, revoke, _] = advice.split('`').collect::<Vec<_>>()[..] else {
            panic!("{advice}")
        };
        for listed in tokens(&site.ok(list).out) {
            site.ok(&revoke.replace("HMAC", &listed.secret));
        }
        site.await_rejection(&token);
    }
}
