//! Requests from web pages: an SDK in a browser may send spans only if the answer allows it ([CORS]).
//!
//! [CORS]: https://fetch.spec.whatwg.org/#http-cors-protocol

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE,
    ACCESS_CONTROL_REQUEST_HEADERS, ACCESS_CONTROL_REQUEST_METHOD, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode};

use crate::body::Reply;

/// Browsers keep the answer to a preflight for at most two hours.
const MAX_AGE: HeaderValue = HeaderValue::from_static("7200");

/// The web origins that may send spans.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cors {
    origins: Vec<Pattern>,
}

/// The error for a string that is not a valid origin.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0:?} is not an origin; write it as https://example.org, without a path, with one * for any text, or as * for all"
)]
pub struct InvalidOrigin(String);

/// An origin, or the texts before and after its `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Pattern {
    before: String,
    after: Option<String>,
}

impl Pattern {
    /// Scheme, host and port, as browsers write them: lowercase and without a slash at the end.
    fn parse(origin: &str) -> Option<Self> {
        let is_written_so = origin.split_once("://").is_some_and(|(scheme, host)| {
            !scheme.is_empty()
                && !host.is_empty()
                && !host.contains(['/', '?', '#', '@'])
                && !origin.contains(|c: char| c.is_ascii_uppercase() || !c.is_ascii_graphic())
        });
        let (before, after) = match origin.split_once('*') {
            Some((before, after)) => (before, Some(after)),
            None => (origin, None),
        };
        let is_one = !after.is_some_and(|after| after.contains('*'));
        (origin == "*" || is_written_so && is_one).then(|| Pattern {
            before: before.into(),
            after: after.map(Into::into),
        })
    }

    fn matches(&self, origin: &str) -> bool {
        let rest = origin.strip_prefix(self.before.as_str());
        rest.is_some_and(|rest| match &self.after {
            Some(after) => rest.ends_with(after.as_str()),
            None => rest.is_empty(),
        })
    }
}

impl Cors {
    /// Allows the pages of these origins, such as `https://example.org`. One `*` in each stands for any text, as in
    /// `https://*.example.org` and `http://localhost:*`; alone it stands for all origins.
    ///
    /// # Errors
    ///
    /// If an origin is invalid.
    pub fn new<'a>(origins: impl IntoIterator<Item = &'a str>) -> Result<Self, InvalidOrigin> {
        let mut allowed = Vec::new();
        for origin in origins {
            allowed.push(Pattern::parse(origin).ok_or_else(|| InvalidOrigin(origin.into()))?);
            if origin == "*" {
                break;
            }
        }
        Ok(Cors { origins: allowed })
    }

    /// The answer if this is a browser's question whether it may send.
    pub(crate) fn preflight(&self, head: &http::request::Parts) -> Option<Response<Reply>> {
        let is_preflight = head.method == Method::OPTIONS
            && head.headers.contains_key(ORIGIN)
            && head.headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD);
        if !is_preflight {
            return None;
        }
        let mut response = Response::new(Reply::default());
        *response.status_mut() = StatusCode::NO_CONTENT;
        let headers = response.headers_mut();
        if self.allow(&head.headers, headers) {
            let post = HeaderValue::from_static("POST");
            headers.insert(ACCESS_CONTROL_ALLOW_METHODS, post);
            headers.insert(ACCESS_CONTROL_MAX_AGE, MAX_AGE);
            if let Some(asked) = head.headers.get(ACCESS_CONTROL_REQUEST_HEADERS) {
                headers.insert(ACCESS_CONTROL_ALLOW_HEADERS, asked.clone());
            }
        }
        Some(response)
    }

    /// Whether a request comes from a page of an allowed origin.
    pub(crate) fn includes(&self, request: &HeaderMap) -> bool {
        request.get(ORIGIN).is_some_and(|origin| {
            let text = origin.to_str().unwrap_or_default();
            self.origins.iter().any(|pattern| pattern.matches(text))
        })
    }

    /// Adds what lets a browser show the answer to the page; says whether the page may see it.
    pub(crate) fn allow(&self, request: &HeaderMap, response: &mut HeaderMap) -> bool {
        // The answer differs by origin, which caches must know.
        response.insert(VARY, HeaderValue::from_static("origin"));
        let Some(origin) = request.get(ORIGIN) else {
            return false;
        };
        let allowed = self.includes(request);
        if allowed {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
            // `sendBeacon`, by which SDKs send when a page closes, always has credentials with it. Nothing here
            // depends on them.
            let credentials = HeaderValue::from_static("true");
            response.insert(ACCESS_CONTROL_ALLOW_CREDENTIALS, credentials);
            // Without it a page's SDK does not learn when to come back.
            let exposed = HeaderValue::from_static("retry-after");
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        }
        allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_written_as_browsers_write_them() {
        assert!(Cors::new(["https://example.org", "http://localhost:3000"]).is_ok());
        assert_eq!(Cors::new(["x", "*"]), Err(InvalidOrigin("x".into())));
        for wrong in [
            "example.org",
            "https://example.org/",
            "https://Example.org",
            "://",
            "",
            "https://*.*.example.org",
            "*.example.org",
        ] {
            assert!(Cors::new([wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_star_stands_for_any_text() {
        let allows = |pattern: &str, origin: &str| Pattern::parse(pattern).unwrap().matches(origin);
        assert!(allows("*", "https://a.example"));
        assert!(allows("*", "null"));
        assert!(allows("https://*.shop.example", "https://www.shop.example"));
        assert!(allows("https://*.shop.example", "https://a.b.shop.example"));
        assert!(allows("http://localhost:*", "http://localhost:3000"));
        assert!(allows("https://shop.example", "https://shop.example"));
        assert!(!allows("https://shop.example", "https://shop.example.org"));
        assert!(!allows("https://*.shop.example", "https://shop.example"));
        assert!(!allows("https://*.shop.example", "http://www.shop.example"));
        assert!(!allows(
            "https://*.shop.example",
            "https://www.shop.example.org"
        ));
        // The texts before and after the star do not share characters.
        assert!(!allows("http://a.*.a.example", "http://a.example"));
    }
}
