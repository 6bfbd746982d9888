//! `kafka-delegation-tokens`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use ottla_protocol::messages::describe_delegation_token_response::DescribedDelegationToken;

use super::options::{BOOTSTRAP_SERVER, COMMAND_CONFIG, Options, Spec};
use super::terminal::shown;
use super::{Exit, error, exit_with, invalid, parse, usage, with_cluster};
use crate::client::Cluster;
use crate::failure::{Outcome, print_tool_error};
use crate::io::output::Out;
use crate::time::show_millis;

pub(super) const SPEC: Spec = Spec {
    about: "Creates, renews, expires and describes delegation tokens.",
    flags: &[
        ("create", "Create a token; needs --max-life-time-period"),
        ("describe", "Describe the tokens that the user has access to"),
        ("expire", "Expire a token; needs --hmac and --expiry-time-period"),
        ("renew", "Renew a token; needs --hmac and --renew-time-period"),
    ],
    values: &[
        BOOTSTRAP_SERVER,
        COMMAND_CONFIG,
        ("expiry-time-period", "Milliseconds until the token expires; -1 for immediately"),
        ("hmac", "The HMAC of a token, which is also its password"),
        (
            "max-life-time-period",
            "The maximum lifetime in milliseconds; -1 for the broker's default",
        ),
        ("owner-principal", "The token's owner, as User:NAME"),
        ("renew-time-period", "The renewal period in milliseconds; -1 for the broker's default"),
        ("renewer-principal", "Another principal that may renew the token, as User:NAME"),
    ],
    optional: &[],
};

const ACTIONS: [&str; 4] = ["create", "renew", "expire", "describe"];
/// The options that each action requires.
const NEEDED: &[(&str, &[&str])] = &[
    ("create", &["max-life-time-period"]),
    ("renew", &["hmac", "renew-time-period"]),
    ("expire", &["hmac", "expiry-time-period"]),
];
/// The options that each action rejects.
const CONFLICTS: &[(&str, &[&str])] = &[
    ("create", &["hmac", "renew-time-period", "expiry-time-period"]),
    (
        "renew",
        &["renewer-principal", "max-life-time-period", "expiry-time-period", "owner-principal"],
    ),
    ("expire", &["max-life-time-period", "renew-time-period", "owner-principal"]),
    ("describe", &["renew-time-period", "max-life-time-period", "hmac", "expiry-time-period"]),
];

pub(super) fn main(arguments: &[String]) -> Exit {
    let options = parse(&SPEC, arguments)?;
    let action = action(&options).or_else(|error| usage(&SPEC, &error))?;
    let done = with_cluster(&options, async |cluster, out| match action {
        "create" => create(&options, cluster, out).await,
        "renew" => renew(&options, cluster, out).await,
        "expire" => expire(&options, cluster, out).await,
        _ => describe(&options, cluster, out).await,
    });
    exit_with(done, |failure| print_tool_error(error::with_class(failure)))
}

fn action(options: &Options) -> Result<&'static str, String> {
    let action = options.action(&ACTIONS).map_err(
        |_| "Command must include exactly one action: --create, --renew, --expire or --describe",
    )?;
    let of_action =
        NEEDED.iter().find(|(name, _)| *name == action).map_or(&[][..], |(_, all)| *all);
    let missing = options.missing(&["bootstrap-server", "command-config"]);
    let error = missing.or_else(|| options.missing(of_action));
    error.or_else(|| options.conflict(CONFLICTS)).map_or(Ok(action), Err)
}

fn show(principals: &[(String, String)]) -> String {
    let all: Vec<_> = principals.iter().map(|(kind, name)| format!("{kind}:{name}")).collect();
    format!("[{}]", all.join(", "))
}

fn hmac(options: &Options) -> Outcome<Bytes> {
    let text = options.value("hmac").unwrap_or_default();
    let wrong = |_| invalid("--hmac is not valid base64; pass the complete value");
    Ok(STANDARD.decode(text).map_err(wrong)?.into())
}

/// Formats a time to the minute, as Kafka's tool does.
fn minute(millis: i64) -> String {
    show_millis(millis).chars().take("2026-01-31T12:00".len()).collect()
}

async fn create(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let renewers = options.principals("renewer-principal")?;
    let owner = options.principals("owner-principal")?.into_iter().next();
    let max_lifetime_ms = options.number("max-life-time-period")?.unwrap_or(-1);
    out.line(&format!(
        "Calling create token operation with renewers :{} , max-life-time-period :{max_lifetime_ms}",
        show(&renewers)
    ))?;
    let made = cluster.create_delegation_token(owner, &renewers, max_lifetime_ms).await?;
    out.line(&format!("Created delegation token with tokenId : {}", made.token_id))?;
    header(out)?;
    let owner = format!("{}:{}", made.principal_type, made.principal_name);
    let requester = match &*made.token_requester_principal_name {
        "" => owner.clone(),
        name => format!("{}:{name}", made.token_requester_principal_type),
    };
    let times = [made.issue_timestamp_ms, made.expiry_timestamp_ms, made.max_timestamp_ms];
    let hmac = STANDARD.encode(&made.hmac);
    row([&made.token_id, &hmac, &owner, &requester, &show(&renewers)], times, out)
}

async fn renew(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let renew_period_ms = options.number("renew-time-period")?.unwrap_or(-1);
    out.line(&format!(
        "Calling renew token operation with hmac :[hidden] , renew-time-period :{renew_period_ms}"
    ))?;
    let until = minute(cluster.renew_delegation_token(hmac(options)?, renew_period_ms).await?);
    out.line(&format!("Completed renew operation. New expiry date : {until}"))
}

async fn expire(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let expiry_time_period_ms = options.number("expiry-time-period")?.unwrap_or(-1);
    out.line(&format!(
        "Calling expire token operation with hmac :[hidden] , expire-time-period :{expiry_time_period_ms}"
    ))?;
    let expiry = cluster.expire_delegation_token(hmac(options)?, expiry_time_period_ms).await?;
    let until = minute(expiry);
    out.line(&format!("Completed expire operation. New expiry date : {until}"))
}

async fn describe(options: &Options, cluster: &mut Cluster, out: &mut Out) -> Outcome {
    let owners = options.principals("owner-principal")?;
    out.line(&match owners.as_slice() {
        [] => "Calling describe token operation for current user.".to_owned(),
        owners => format!("Calling describe token operation for owners: {}", show(owners)),
    })?;
    let tokens = cluster.describe_delegation_tokens(&owners).await?;
    // No newline here: the header starts with one.
    out.raw(format!("Total number of tokens : {}", tokens.len()).as_bytes())?;
    header(out)?;
    tokens.iter().try_for_each(|token| described(token, out))
}

fn described(token: &DescribedDelegationToken, out: &mut Out) -> Outcome {
    let renewers = token.renewers.iter();
    let renewers =
        renewers.map(|one| (one.principal_type.to_string(), one.principal_name.to_string()));
    let owner = format!("{}:{}", token.principal_type, token.principal_name);
    let requester = match &*token.token_requester_principal_name {
        "" => owner.clone(),
        name => format!("{}:{name}", token.token_requester_principal_type),
    };
    let (hmac, renewers) = (STANDARD.encode(&token.hmac), show(&renewers.collect::<Vec<_>>()));
    let times = [token.issue_timestamp, token.expiry_timestamp, token.max_timestamp];
    row([&token.token_id, &hmac, &owner, &requester, &renewers], times, out)
}

fn header(out: &mut Out) -> Outcome {
    let names = ["TOKENID", "HMAC", "OWNER", "REQUESTER", "RENEWERS"];
    line(names, ["ISSUEDATE", "EXPIRYDATE", "MAXDATE"], out)
}

fn row(cells: [&str; 5], times: [i64; 3], out: &mut Out) -> Outcome {
    let [issued, until, most] = times.map(minute);
    line(cells, [&issued, &until, &most], out)
}

fn line(cells: [&str; 5], times: [&str; 3], out: &mut Out) -> Outcome {
    let [id, hmac, owner, requester, renewers] = cells.map(shown);
    let [issued, until, most] = times;
    out.line(&format!(
        "\n{id:<15} {hmac:<30} {owner:<15} {requester:<15} {renewers:<25} {issued:<15} {until:<15} \
         {most:<15}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_action_has_what_it_needs_and_nothing_else() {
        let of = |line: &str| {
            let line = format!("--bootstrap-server h:1 --command-config f {line}");
            let words: Vec<_> = line.split_whitespace().map(str::to_owned).collect();
            action(&Options::parse(&SPEC, &words).unwrap())
        };
        assert_eq!(of("--create --max-life-time-period -1"), Ok("create"));
        assert_eq!(of("--expire --hmac a --expiry-time-period -1"), Ok("expire"));
        for (line, want) in [
            ("", "exactly one action"),
            ("--create --renew", "exactly one action"),
            ("--renew --hmac a", "[renew-time-period]"),
            ("--create --max-life-time-period 1 --hmac a", "can't be used"),
        ] {
            assert!(of(line).unwrap_err().contains(want), "{line}");
        }
        assert_eq!(minute(1_766_390_400_000), "2025-12-22T08:00");
    }
}
