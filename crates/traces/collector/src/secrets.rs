//! Headers of destinations whose values come from the environment or from a file, so that the configuration holds no token.

use std::collections::BTreeMap;

/// Replaces each `${env:NAME}` and `${file:PATH}` in the values of `headers`. Any other text stays as it is.
pub(crate) fn expand(headers: &BTreeMap<String, String>) -> Result<Vec<(String, String)>, String> {
    let expand = |(name, value): (&String, &String)| match expand_value(value) {
        Ok(value) => Ok((name.clone(), value)),
        Err(problem) => Err(format!("the header {name:?}: {problem}")),
    };
    headers.iter().map(expand).collect()
}

fn expand_value(mut rest: &str) -> Result<String, String> {
    let mut expanded = String::new();
    while let Some((before, after)) = rest.split_once("${")
        && let Some((reference, after)) = after.split_once('}')
    {
        expanded += before;
        expanded += &match reference.split_once(':') {
            // The error of an invalid value would print the value.
            Some(("env", name)) => std::env::var(name)
                .map_err(|_| format!("the variable {name} is not set, or is not UTF-8"))?,
            Some(("file", path)) => quorate_process::text::read(path.as_ref())
                .map(|text| text.trim().to_owned())
                .map_err(|error| format!("cannot read {path}: {error}"))?,
            _ => format!("${{{reference}}}"),
        };
        rest = after;
    }
    Ok(expanded + rest)
}
