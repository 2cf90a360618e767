//! The attribute that runs a test in the simulation of `quorate-lockstep`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Replaces `#[test]` and `#[tokio::test]`. The test runs in the simulation, with one seed.
///
/// An async test gets a runtime with two workers, or with the arguments of `#[tokio::test]` if any are given.
///
/// # Panics
///
/// If the item is not a function.
#[proc_macro_attribute]
pub fn simulated(runtime: TokenStream, function: TokenStream) -> TokenStream {
    let tokens = Vec::from_iter(function);
    let position = |word: &str| tokens.iter().position(|token| token.to_string() == word);
    let keyword = position("fn").expect("`#[simulated]` belongs on a function");
    let (attributes, function) = tokens.split_at(position("async").unwrap_or(keyword));
    let name = &tokens[keyword + 1];

    let mut body = match position("async") {
        Some(_) if runtime.is_empty() => parse("#[::tokio::main(worker_threads = 2)]"),
        Some(_) => parse(&format!("#[::tokio::main({runtime})]")),
        None => TokenStream::new(),
    };
    body.extend(function.iter().cloned());
    body.extend(parse(&format!("quorate_lockstep::simulate(1, {name});")));

    let mut test = parse("#[test]");
    test.extend(attributes.iter().cloned());
    test.extend(parse(&format!("fn {name}()")));
    test.extend([TokenTree::from(Group::new(Delimiter::Brace, body))]);
    test
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the generated code has valid tokens")
}
