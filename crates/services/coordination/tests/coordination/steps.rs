//! Files of steps, and the steps that a worker may run.

use quorate_coordination::internals::INPUT_BYTES_MAX;
use quorate_coordination::saga::{Allowed, Origin, StepsError, parse_steps};
use serde_json::{Value, json};

#[test]
fn a_program_written_as_a_url_is_refused() {
    let error = parse_steps("[[step]]\ndo = './book.sh'\nundo = []").unwrap_err();
    assert!(error.to_string().contains("[\"./book.sh\"]"), "{error}");
}

#[test]
fn errors_do_not_quote_passwords() {
    for rest in [
        "do = 'http://shop:horse@a/' x",
        "do = 'htp://shop:horse@a/'",
        "do = 'http://shop:horse #1@a/'",
        "do = 'shop:horse@a/'",
        "do = 'ftp://a/?token=horse'",
        "do = []\nstdin = 'http://shop:horse@a/'",
        "do = []\nstdin = './pay.sh --token horse'",
        "do = './pay.sh --token horse'",
        "do = 'TOKEN=horse ./pay.sh'",
        "do = 'horse==@a/pay'",
        "do = 'curl -H \"Authorization: Bearer horse\" a'",
    ] {
        let error = parse_steps(&format!("[[step]]\nundo = []\n{rest}")).unwrap_err();
        assert!(!error.to_string().contains("horse"), "{error}");
    }
}

#[test]
fn a_program_that_could_never_start_is_refused() {
    let parse = |rest: String| parse_steps(&format!("[[step]]\ndo = []\n{rest}"));
    let input = |bytes| format!("undo = ['true']\ninput = '{}'", "a".repeat(bytes - 2));
    assert!(parse(input(INPUT_BYTES_MAX)).is_ok());
    let too_long = parse(input(INPUT_BYTES_MAX + 1));
    assert!(matches!(too_long, Err(StepsError::InputTooLong(0))));
    let nul = parse("undo = [\"a\\u0000\"]".to_owned());
    assert!(matches!(nul, Err(StepsError::Argument(0))));
}

fn with_input(input: &str) -> Result<Vec<String>, StepsError> {
    parse_steps(&format!("[[step]]\ndo = []\nundo = []\ninput = {input}"))
}

#[test]
fn dates_and_times_in_an_input_become_strings() {
    for (input, expected) in [
        ("2027-03-04", json!("2027-03-04")),
        ("{ day = 2027-03-04 }", json!({ "day": "2027-03-04" })),
        (
            "[{ at = [07:32:00, 2027-03-04 07:32:00.5+01:00] }, {}, 1.5]",
            json!([{ "at": ["07:32:00", "2027-03-04T07:32:00.5+01:00"] }, {}, 1.5]),
        ),
    ] {
        let step: Value = serde_json::from_str(&with_input(input).unwrap()[0]).unwrap();
        assert_eq!(step["input"], expected);
    }
}

#[test]
fn an_input_with_a_number_that_json_lacks_is_refused() {
    for input in ["nan", "-inf", "{ a = [1.0, inf] }"] {
        let error = with_input(input).unwrap_err().to_string();
        assert!(error.contains("no nan or inf"), "{error}");
    }
}

#[test]
fn a_stored_step_may_have_null_in_its_input() {
    assert!(Allowed::Http.includes(r#"{"do":[],"undo":[],"input":null}"#));
    assert!(Allowed::Http.includes(r#"{"do":[],"undo":[],"input":{"a":null}}"#));
}

#[test]
fn default_options_are_not_stored() {
    let steps = parse_steps("[[step]]\ndo = []\nundo = []\naccepted = 'done'\nstdin = false");
    assert_eq!(steps.unwrap(), [r#"{"do":[],"undo":[]}"#]);
}

#[test]
fn a_worker_takes_only_steps_that_it_may_run() {
    let step = |undo| {
        parse_steps(&format!(
            "[[step]]\ndo = 'http://localhost/'\nundo = {undo}"
        ))
        .unwrap()
        .remove(0)
    };
    assert!(Allowed::Http.includes(&step("[]")));
    assert!(Allowed::All.includes(&step("['true']")));
    assert!(!Allowed::Http.includes(&step("['true']")));
    assert!(!Allowed::All.includes("a step for a participant in Rust"));
    let listed = Allowed::Origins(["http://LOCALHOST:80".parse().unwrap()].into());
    assert!(listed.includes(&step("'http://localhost/refund?all'")));
    for other in [
        "['true']",
        "'http://localhost:81/'",
        "'https://localhost:80/'",
        "'http://localhost.test/'",
        "'http://localhost@a.test/'",
    ] {
        assert!(!listed.includes(&step(other)), "{other}");
    }
}

#[test]
fn an_origin_has_a_scheme_a_valid_port_and_no_path() {
    for text in [
        "a:80",
        "http://a/pay",
        "http://a:99999",
        "http://:80",
        "ftp://a",
    ] {
        assert!(text.parse::<Origin>().is_err(), "{text}");
    }
}
