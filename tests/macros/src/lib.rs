//! The attribute that runs a test in the simulation of `quorate-lockstep`.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

/// Replaces `#[test]` and `#[tokio::test]`. The test runs in the simulation, with one seed.
///
/// An async test gets a runtime with two workers, or with `flavor = "current_thread"` one without workers.
///
/// # Panics
///
/// If the item is not a function, or the arguments are others.
#[proc_macro_attribute]
pub fn simulated(runtime: TokenStream, function: TokenStream) -> TokenStream {
    let tokens = Vec::from_iter(function);
    let position = |word: &str| tokens.iter().position(|token| token.to_string() == word);
    let keyword = position("fn").expect("`#[simulated]` belongs on a function");
    let (attributes, function) = tokens.split_at(position("async").unwrap_or(keyword));
    let name = &tokens[keyword + 1];

    let has_workers = match &*runtime.to_string().replace(' ', "") {
        "" => true,
        r#"flavor="current_thread""# => false,
        other => panic!("`#[simulated]` does not know the arguments `{other}`"),
    };
    let call = match position("async") {
        Some(_) => format!("simulate_async({has_workers}, || Box::pin({name}()))"),
        None => format!("simulate(1, {name} as fn())"),
    };
    let mut body = TokenStream::from_iter(function.iter().cloned());
    body.extend(parse(&format!("quorate_lockstep::{call};")));

    let mut test = parse("#[test]");
    test.extend(attributes.iter().cloned());
    test.extend(parse(&format!("fn {name}()")));
    test.extend([TokenTree::from(Group::new(Delimiter::Brace, body))]);
    test
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the generated code has valid tokens")
}
