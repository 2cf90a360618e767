//! Removes the secrets in URLs from messages.

/// A URL without its credentials, query and fragment. The text need not be a valid URL.
#[cfg(feature = "worker")]
pub(super) fn public_url(url: &str) -> String {
    let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
    // A password that lacks percent-encoding can contain any character, so everything before the last `@` is hidden.
    let (hidden, rest) = match rest.rsplit_once('@') {
        Some((before, _)) if before.contains(['?', '#']) => return format!("{scheme}***"),
        Some((_, after)) => ("***@", after),
        None => ("", rest),
    };
    let end = rest.find(['?', '#']).unwrap_or(rest.len());
    format!("{scheme}{hidden}{}", &rest[..end])
}

/// A message without the credentials of the URLs in it.
pub(super) fn public_text(text: &str) -> String {
    let words = text
        .split(' ')
        .map(|word| match (word.find("://"), word.rfind('@')) {
            (Some(scheme), Some(at)) if scheme < at => {
                format!("{}://***{}", &word[..scheme], &word[at..])
            }
            _ => word.to_owned(),
        });
    words.collect::<Vec<_>>().join(" ")
}
