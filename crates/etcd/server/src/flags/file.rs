//! `--config-file`: etcd's flags in YAML, some of them in sections.

use super::yaml::{self, Node};
use super::{SERVER, Support, stable, support};
use crate::Fatal;
use yaml_rust2::Yaml;

/// The settings that decide the data directory.
pub(super) const OF_DIRECTORY: [&str; 2] = ["data-dir", "name"];

/// Each section of etcd's `embed.Config` as a path, and the prefix that the flags of its keys have.
const SECTIONS: [(&str, &str); 8] = [
    ("", ""),
    ("/client-transport-security", ""),
    ("/peer-transport-security", "peer-"),
    ("/socket-options", "socket-"),
    ("/discovery-config", "discovery-"),
    ("/discovery-config/client", "discovery-"),
    ("/discovery-config/client/secure", "discovery-"),
    ("/discovery-config/client/auth", "discovery-auth-"),
];

/// Go writes a duration as a number of nanoseconds.
const DURATIONS: [&str; 3] = [
    "watch-progress-notify-interval",
    "grpc-keepalive-interval",
    "grpc-keepalive-timeout",
];

/// Returns the flags that `text` sets, with their values.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, Fatal> {
    let mut flags = Vec::new();
    add_section(&*yaml::parse(text)?, SECTIONS[0], &mut flags)?;
    flags.retain(|(_, value)| !value.is_empty());
    Ok(flags)
}

fn add_section(
    section: &Node,
    (path, prefix): (&str, &str),
    flags: &mut Vec<(String, String)>,
) -> Result<(), Fatal> {
    let entries = match section {
        Node::Null => return Ok(()),
        Node::Map(entries) => entries,
        _ => return Err("it must map the names of flags to their values".into()),
    };
    for (written, node) in entries {
        // etcd ignores the case of a key, but prefers the one in lower case.
        let key = written.to_lowercase();
        if key != *written && entries.iter().any(|(other, _)| *other == key) {
            continue;
        }
        let inner = format!("{path}/{key}");
        if let Some(inner) = SECTIONS.into_iter().find(|it| it.0 == inner) {
            add_section(node, inner, flags)?;
            continue;
        }
        if !path.is_empty() && OF_DIRECTORY.contains(&key.as_str()) {
            return Err(format!("{key} must not be in the section {}", &path[1..]).into());
        }
        let name = match (prefix, key.as_str()) {
            ("", "allowed-cn" | "allowed-hostname") if !path.is_empty() => {
                format!("client-cert-{key}")
            }
            ("peer-", "allowed-cn" | "allowed-hostname") => format!("peer-cert-{key}"),
            ("discovery-auth-", "username") => "discovery-user".to_owned(),
            ("discovery-auth-", "password" | "token") => "discovery-password".to_owned(),
            _ => format!("{prefix}{key}"),
        };
        let value = value(&name, node)?;
        flags.push((name, value));
    }
    Ok(())
}

/// The value of the flag `name`, as it would be written on the command line.
fn value(name: &str, node: &Node) -> Result<String, Fatal> {
    let support = support(SERVER, name);
    Ok(match node {
        Node::Null => String::new(),
        Node::Quoted(text) => text.clone(),
        Node::Plain(text) => plain(stable(name), text, support.is_some_and(|it| it.1)),
        Node::List(items) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| value(name, item)).collect();
            items?.join(",")
        }
        // The value is not used. It must not be empty, so that the setting gets its warning.
        Node::Map(_) if matches!(support, None | Some((Support::Ignored, _))) => "{}".to_owned(),
        Node::Map(_) => {
            return Err(format!("the value of {name} must be a text, a number or a list").into());
        }
    })
}

fn plain(name: &str, text: &str, is_switch: bool) -> String {
    let is_number = |flag: &super::Flag| flag.0 == name && flag.1.parse::<u64>().is_ok();
    match (yaml::truth(text), yaml::integer(text)) {
        (Some(truth), _) if is_switch => truth.to_string(),
        (_, Some(nanos)) if DURATIONS.contains(&name) => format!("{nanos}ns"),
        (_, Some(number)) if name == "max-learners" || SERVER.iter().any(is_number) => {
            number.to_string()
        }
        // etcd refuses these in place of a text. They are read by YAML 1.2, so that a member called `007` keeps its directory.
        _ => match Yaml::from_str(text) {
            Yaml::Integer(number) => number.to_string(),
            Yaml::Boolean(truth) => truth.to_string(),
            _ => text.to_owned(),
        },
    }
}
