//! The manual's rules for masking find secrets within the escapes of URLs and JSON, and change nothing else.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;

use quorate_collector::MaskSettings;
use quorate_collector::internals::Rules;
use quorate_trace::wire::{MASKED, Mask};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

/// The rules of the manual, and those for mail addresses and telephone numbers.
fn rules() -> Rules {
    let manual = include_str!("../../../../../docs/collector/masking.md");
    let section = manual
        .split("```toml\n")
        .find(|it| it.starts_with("[mask]"));
    let section = section.unwrap().split("```").next().unwrap();
    let mut sections: BTreeMap<String, MaskSettings> = toml::from_str(section).unwrap();
    let mut settings = sections.remove("mask").unwrap();
    let address = r"[A-Za-z0-9.]+@[a-z]+\.com";
    settings.replace_values.push(address.to_owned());
    settings.drop_values.push(r"\+1 555 [0-9]{4}".to_owned());
    Rules::new(&settings).unwrap()
}

#[test]
fn escaped_secrets_are_replaced_and_the_text_around_them_stays() {
    let rules = rules();
    for (sent, masked) in [
        ("email=name%40example.com&a=%20", "email=****&a=%20"),
        ("next=%2Fcb%3Ftoken%3Dopaque&a=1", "next=%2Fcb%3F****&a=1"),
        ("next=%252Fcb%253Ftoken%253Dopaque", "next=%252Fcb%253F****"),
        ("card%204111111111111111", "card%20****"),
        ("caf%E94111111111111111", "caf%E9****"),
        (r"my card:\n4111111111111111", r"my card:\n****"),
        (r"to:\\nname@example.com", r"to:\\n****"),
        (r"\ud83d\ude00name\u0040example.com", r"\ud83d\ude00****"),
        (r"/cb?token\u003da+b c", "/cb?**** c"),
        (r"/a?token\u003dab%26cd\u0026k", r"/a?****\u0026k"),
        (r#""{\"password\": \"a%22b\"}""#, r#""{\"****\"}""#),
        ("phone=%2B1+555+0100&a=b+c", "phone=****&a=b+c"),
        ("?password=opaque&a=1", "?****&a=1"),
        (r#"{"password": "a \" b", "a": 1}"#, r#"{"****", "a": 1}"#),
        (r#""{\"password\":\"opaque\"}""#, r#""{\"****\"}""#),
        ("番号4111111111111111は", "番号****は"),
        ("100%4111111111111111", "100%****"),
        (
            "/a?token=opaque (Connection refused)",
            "/a?**** (Connection refused)",
        ),
    ] {
        assert_eq!(rules.text(sent), masked);
        assert_eq!(rules.drops(sent), sent.starts_with("phone"), "{sent}");
    }
}

/// Escapes a text as an HTTP client or a JSON encoder does. Each character's escape is independent of the others.
fn escape(text: &str, style: usize) -> String {
    let mut out = String::new();
    for character in text.chars() {
        let (mut utf8, mut utf16) = ([0; 4], [0; 2]);
        let bytes = character.encode_utf8(&mut utf8).bytes();
        match (style, character) {
            (_, 'a'..='z' | 'A'..='Z' | '0'..='9' | '.') => out.push(character),
            (0, _) => bytes.for_each(|byte| write!(out, "%{byte:02X}").unwrap()),
            (1, _) => bytes.for_each(|byte| write!(out, "%{byte:02x}").unwrap()),
            (2, _) => {
                let quoted = serde_json::to_string(&character).unwrap();
                out.push_str(&quoted[1..quoted.len() - 1]);
            }
            _ => (character.encode_utf16(&mut utf16).iter())
                .for_each(|unit| write!(out, r"\u{unit:04x}").unwrap()),
        }
    }
    out
}

fn random_text(rng: &mut StdRng, pieces: &[&str]) -> String {
    let length = rng.random_range(0..10);
    String::from_iter((0..length).map(|_| *pieces.choose(rng).unwrap()))
}

#[test]
fn masking_an_escaped_text_equals_escaping_the_masked_text() {
    let (rules, mut rng) = (rules(), StdRng::seed_from_u64(93));
    let harmless = [
        "a", "Zoë", "😀", "番", " ", "\n", "\"", "/", "&", "=", "7", "% ",
    ];
    let secrets = ["4111111111111111", "first.name@example.com", "+1 555 0100"];
    for _ in 0..1000 {
        let boundary = *[" ", "\n", "\"", "é"].choose(&mut rng).unwrap();
        let mut parts = [
            random_text(&mut rng, &harmless) + boundary,
            (*secrets.choose(&mut rng).unwrap()).to_owned(),
            boundary.to_owned() + &random_text(&mut rng, &harmless),
        ];
        for _ in 0..rng.random_range(0..4) {
            let style = rng.random_range(0..4);
            parts = parts.map(|part| escape(&part, style));
        }
        let (sent, [before, _, after]) = (parts.concat(), parts);
        let masked = format!("{before}{MASKED}{after}");
        assert_eq!(rules.text(&sent), masked, "{sent}");
        // Another region masks the span again.
        assert!(matches!(rules.text(&masked), Cow::Borrowed(_)), "{masked}");
    }
}

#[test]
fn broken_escapes_hide_no_secret_and_only_replacements_change_a_text() {
    let (rules, mut rng) = (rules(), StdRng::seed_from_u64(93));
    let pieces = [
        "%",
        "%2",
        "%25",
        "%5C",
        "%C3",
        "%A9",
        "%F0%9F",
        "%FF",
        "\\",
        r"\u",
        r"\ud83d",
        r"\ude00",
        "00",
        "n",
        "+",
        "é",
        "😀",
        "\"",
        "a%40b.com",
        "token%3D",
    ];
    for _ in 0..3000 {
        let [before, after] = [(); 2].map(|()| random_text(&mut rng, &pieces));
        let sent = format!("{before} 4111111111111111 {after}");
        let masked = rules.text(&sent);
        assert!(!masked.contains("111"), "{sent}");
        let mut rest = &*sent;
        for kept in masked.split(MASKED) {
            rest = rest.split_once(kept).expect(&sent).1;
        }
    }
}

#[test]
fn eight_layers_of_escapes_are_searched() {
    let (rules, nested) = (rules(), |layers: usize| {
        format!("name%{}40example.com", "25".repeat(layers - 1))
    });
    assert_eq!(rules.text(&nested(8)), MASKED);
    assert_eq!(rules.text(&nested(9)), nested(9));
}
