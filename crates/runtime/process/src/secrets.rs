//! Keeps the secrets in URLs out of logs, errors and reports. Vendors put tokens in the user, the path or the query.

/// A path of at most this length, which is that of `/v1/metrics`, is taken to hold no token.
const PLAIN_PATH_BYTES: usize = 11;

/// The scheme, host and port of `url`, which need not be valid. A local path is returned whole.
pub fn public_url(url: &str) -> String {
    if url.starts_with('/') || url.starts_with("file:") {
        return url.to_owned();
    }
    let (scheme, authority, rest) = split(url);
    // A password that lacks percent-encoding can contain any character, so the host is unknown if `@` follows.
    if rest.contains('@') {
        return format!("{scheme}***");
    }
    let host = authority.rsplit('@').next().unwrap_or_default();
    format!("{scheme}{host}")
}

/// The query and the path of `url`, if they may hold a token. Remove them from a response, because error pages often quote them.
pub fn quotable_secrets(url: &str) -> impl Iterator<Item = &str> {
    let (_, _, rest) = split(url);
    let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
    let query = (!query.is_empty()).then_some(query);
    let path = (path.len() > PLAIN_PATH_BYTES).then_some(path);
    query.into_iter().chain(path)
}

/// The scheme with its `://`, the authority, and the rest.
fn split(url: &str) -> (&str, &str, &str) {
    let is_scheme = |end: &usize| url[..*end].bytes().all(|it| it.is_ascii_alphanumeric());
    let scheme_bytes = url.find("://").filter(is_scheme).map_or(0, |end| end + 3);
    let (scheme, rest) = url.split_at(scheme_bytes);
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    (scheme, authority, rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_scheme_host_and_port_are_public() {
        for (url, public) in [
            ("https://host:1/token/v1?key=token#token", "https://host:1"),
            ("http://user:token@[::1]:1", "http://[::1]:1"),
            ("http://user:to/ken@host/", "http://***"),
            ("http://host/a@token", "http://***"),
            ("host:1?token=http://other", "host:1"),
            ("file:///var/archive", "file:///var/archive"),
        ] {
            assert_eq!(public_url(url), public);
        }
    }
}
