//! Removes the secrets in URLs from messages.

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
