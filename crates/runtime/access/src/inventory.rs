//! Listing the methods and routes of a server, to find those without a rule. Enforcement does not depend on this list.

use std::collections::BTreeSet;

use axum::Router;
use prost::Message;
use prost_types::FileDescriptorSet;

/// The path of each gRPC method in `descriptors`, and the pattern of each other route.
pub(crate) fn paths(routes: &Router, descriptors: &[&[u8]]) -> BTreeSet<String> {
    let mut paths = patterns(routes);
    let sets = descriptors.iter();
    let sets = sets.filter_map(|encoded| FileDescriptorSet::decode(*encoded).ok());
    for file in sets.flat_map(|set| set.file) {
        for service in &file.service {
            let name = format!("{}.{}", file.package(), service.name());
            let prefix = format!("/{}/", name.trim_start_matches('.'));
            // One route with a wildcard serves all methods of a service.
            paths.retain(|path| !path.starts_with(&format!("{prefix}{{")));
            let methods = service.method.iter();
            paths.extend(methods.map(|method| format!("{prefix}{}", method.name())));
        }
    }
    paths
}

/// axum shows its routes only through `Debug`. The test below fails if that format changes.
fn patterns(routes: &Router) -> BTreeSet<String> {
    let text = format!("{routes:?}");
    let without_fallbacks = text.split("fallback_router").next().unwrap_or_default();
    let quoted = without_fallbacks.split('"').skip(1).step_by(2);
    let patterns = quoted.filter(|text| text.starts_with('/'));
    patterns.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use axum::routing::get;

    #[test]
    fn nested_routes_are_listed_with_their_full_paths() {
        let inner = Router::new().route("/{id}", get(async || ""));
        let routes = Router::new().route("/", get(async || "")).nest("/a", inner);
        assert_eq!(Vec::from_iter(paths(&routes, &[])), ["/", "/a/{id}"]);
    }
}
