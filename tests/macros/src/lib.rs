//! The attributes of tests that use the simulation of `quorate-lockstep`.
//!
//! Where the simulation cannot start, such a test reports a skip through `quorate-skip`. With the argument `or_real_time`, it
//! then runs in real time. Give that argument to a test that injects no fault through the simulation, and whose verdict does
//! not depend on the machine's load.

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

const OR_REAL_TIME: &str = "or_real_time";
const CURRENT_THREAD: &str = r#"flavor="current_thread""#;

/// Replaces `#[test]` and `#[tokio::test]`. The test runs in the simulation, with one seed.
///
/// An async test gets a runtime with two workers, or with `flavor = "current_thread"` one without workers.
///
/// # Panics
///
/// If the item is not a function, or an argument is unknown.
#[proc_macro_attribute]
pub fn simulated(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let [or_real_time, is_single_threaded] = flags(&arguments, [OR_REAL_TIME, CURRENT_THREAD]);
    let test = Test::parse(function);
    let name = &test.name;
    let call = match test.is_async {
        true => format!("simulate_async(!{is_single_threaded}, || Box::pin({name}()))"),
        false => format!("simulate(1, {name} as fn())"),
    };
    let mut tokens = parse("#[test]");
    tokens.extend(test.wrap(or_real_time, &format!("quorate_lockstep::{call}")));
    tokens
}

/// Precedes `#[test]` on a test that starts the simulation itself, for example with `simulate` and several seeds.
///
/// # Panics
///
/// If the item is not a function, or an argument is unknown.
#[proc_macro_attribute]
pub fn uses_simulation(arguments: TokenStream, function: TokenStream) -> TokenStream {
    let [or_real_time] = flags(&arguments, [OR_REAL_TIME]);
    let test = Test::parse(function);
    test.wrap(or_real_time, &format!("{}()", test.name))
}

/// Returns which of the `known` arguments are present.
fn flags<const N: usize>(arguments: &TokenStream, known: [&str; N]) -> [bool; N] {
    let text = String::from_iter(arguments.to_string().split_whitespace());
    let given = Vec::from_iter(text.split_terminator(','));
    for argument in &given {
        assert!(known.contains(argument), "`{argument}` is not in {known:?}");
    }
    known.map(|flag| given.contains(&flag))
}

struct Test {
    attributes: Vec<TokenTree>,
    function: Vec<TokenTree>,
    name: String,
    is_async: bool,
}

impl Test {
    fn parse(item: TokenStream) -> Self {
        let mut tokens = Vec::from_iter(item);
        let position = |word: &str| tokens.iter().position(|token| token.to_string() == word);
        let keyword = position("fn").expect("the attribute belongs on a function");
        let start = position("async").unwrap_or(keyword);
        Test {
            name: tokens[keyword + 1].to_string(),
            is_async: start != keyword,
            function: tokens.split_off(start),
            attributes: tokens,
        }
    }

    /// Returns a function with the test's name and attributes, which contains the original one and runs `call`.
    fn wrap(&self, or_real_time: bool, call: &str) -> TokenStream {
        let fallback = match (or_real_time, self.expected_panic()) {
            (true, _) => "quorate_lockstep::use_real_time()".to_owned(),
            (false, None) => "return".to_owned(),
            // The harness has no other way to skip a test that must panic.
            (false, Some(text)) => format!("std::panic::resume_unwind(Box::new({text}))"),
        };
        let mut body = TokenStream::from_iter(self.function.iter().cloned());
        body.extend(parse(&format!(
            "if let Some(why) = quorate_lockstep::unavailable() {{
                quorate_skip::skip_simulation(why, {or_real_time});
                {fallback};
            }}
            {call};"
        )));
        let mut tokens = TokenStream::from_iter(self.attributes.iter().cloned());
        tokens.extend(parse(&format!("fn {}()", self.name)));
        tokens.extend([TokenTree::from(Group::new(Delimiter::Brace, body))]);
        tokens
    }

    /// The string literal in the test's `#[should_panic]`.
    fn expected_panic(&self) -> Option<String> {
        let mut attributes = self.attributes.iter().map(TokenTree::to_string);
        let attribute = attributes.find(|text| text.starts_with("[should_panic"))?;
        let (_, literal) = (attribute.split_once('='))
            .expect("`#[should_panic]` needs the expected text, or a strict skip would pass");
        Some(literal.trim_end_matches([')', ']']).to_owned())
    }
}

fn parse(code: &str) -> TokenStream {
    code.parse().expect("the generated code has valid tokens")
}
