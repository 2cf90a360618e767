//! `--config-file`: etcd's flags in YAML.

use crate::Fatal;
use yaml_rust2::{Yaml, YamlLoader};

/// Returns the flags that `text` sets, with their values.
pub fn parse(text: &str) -> Result<Vec<(String, String)>, Fatal> {
    let document = YamlLoader::load_from_str(text)?.into_iter().next();
    let mut flags = Vec::new();
    for (name, value) in entries(&document.unwrap_or(Yaml::Null))? {
        let flag: fn(&str) -> String = match name {
            "client-transport-security" => |name| match name {
                "allowed-cn" | "allowed-hostname" => format!("client-cert-{name}"),
                _ => name.to_owned(),
            },
            "peer-transport-security" => |name| match name {
                "allowed-cn" | "allowed-hostname" => format!("peer-cert-{name}"),
                _ => format!("peer-{name}"),
            },
            _ => {
                flags.push((name.to_owned(), scalar(name, value)?));
                continue;
            }
        };
        for (name, value) in entries(value)? {
            flags.push((flag(name), scalar(name, value)?));
        }
    }
    flags.retain(|(_, value)| !value.is_empty());
    Ok(flags)
}

fn entries(map: &Yaml) -> Result<Vec<(&str, &Yaml)>, Fatal> {
    let entries = match map {
        Yaml::Null => Some(Vec::new()),
        Yaml::Hash(map) => map
            .iter()
            .map(|(name, value)| Some((name.as_str()?, value)))
            .collect(),
        _ => None,
    };
    Ok(entries.ok_or("it must map the names of flags to their values")?)
}

fn scalar(name: &str, value: &Yaml) -> Result<String, Fatal> {
    Ok(match value {
        Yaml::Null => String::new(),
        Yaml::String(text) | Yaml::Real(text) => text.clone(),
        Yaml::Boolean(flag) => flag.to_string(),
        // Go writes a duration as a number of nanoseconds.
        Yaml::Integer(nanos) if name.ends_with("watch-progress-notify-interval") => {
            format!("{nanos}ns")
        }
        Yaml::Integer(number) => number.to_string(),
        Yaml::Array(items) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| scalar(name, item)).collect();
            items?.join(",")
        }
        _ => return Err(format!("the value of {name} must be a text, a number or a list").into()),
    })
}
