//! Every file format: what it means, what it refuses, and that no input causes a panic.

use quorate_history::{Format, History, Level, Operation, ParseError, Step, Value, check};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use rand::{Rng, SeedableRng};

const JSON: &str = r#"[
{"initial": 0},
{"session": "a", "start": 1, "end": 4, "steps": [["write", "x", 1], ["append", "l", "\u00e4\n"]], "note": {"node": 2}},
{"session": 2, "start": 2, "outcome": "unknown", "steps": [["cas", "x", 1, 2]]},
{"session": 3, "start": 5, "end": 6, "outcome": "failed", "steps": [["mismatch", "x", null], ["read", "l", [1.5, true]]]}
]"#;

const EDN: &str = r#"; A register.
({:process 0, :type :invoke, :f :write, :value 1}
 #jepsen.history.Op{:process 1 :type :invoke :f :cas :value [1 2] :time 12N}
 {:process :nemesis, :type :info, :f :start, :value {"n1" #{"n2" \c}, :at #inst "2026" :ratio 1/2 :x ##Inf}}
 {:process 0, :type :ok, :f :write, :value 1} #_{:process 9}
 {:process 1, :type :info, :f :cas, :value :timed-out, :error #object[Foo 0x1f "a \"b\""] :re #"\d"}
 {:process 0, :type :invoke, :f :read, :value nil}
 {:process 2, :type :invoke, :f :write, :value 3}
 {:process 2, :type :fail, :f :write, :value 3}
 {:process 0, :type :ok, :f :read, :value 2})"#;

const JEPSEN_JSON: &str = r#"{"process":0,"type":"invoke","f":"write","value":1}
{"process":1,"type":"invoke","f":"cas","value":[1,2]}
{"process":"nemesis","type":"info","f":"start"}
{"process":0,"type":"ok","f":"write","value":1}
{"process":1,"type":"info","f":"cas","value":"timed-out"}
{"process":0,"type":"invoke","f":"read","value":null}
{"process":2,"type":"invoke","f":"write","value":3}
{"process":2,"type":"fail","f":"write","value":3}
{"process":0,"type":"ok","f":"read","value":2}"#;

const LOG: &str = "INFO  jepsen.core - Worker 0 starting
INFO  jepsen.util - 0\t:invoke\t:write\t1
2026-01-01 10:00:00,1{GMT}\tINFO\t[jepsen worker 1] jepsen.util: 1\t:invoke\t:cas\t[1 2]
INFO  jepsen.util - :nemesis\t:info\t:start\tCut off {:n1 [
0 :ok :write 1
INFO  jepsen.util - 1\t:info\t:cas\t[1 2]\tindeterminate: Read timed out (
INFO  jepsen.util - 0\t:invoke\t:read\tnil
INFO  jepsen.util - 2\t:invoke\t:write\t3
INFO  jepsen.util - 2\t:fail\t:write\t3
INFO  jepsen.util - 0\t:ok\t:read\t2
 {:process 0, :type :ok, :f :read, :value 2}";

const TRANSACTIONS: &str =
    "{:type :invoke :process 0 :value [[:append :x 1] [:r :x nil] [:w :y 2]]}
{:type :ok :process 0 :value [[:append :x 1] [:r :x [1]] [:w :y 2]]}";

const AWDIT: &str = "w 0 1\nr 1 0\n-----\nr 0 1\n=====\nw 1 0\n";

const PLUME: &str = "w(0,1,5,1)\nr(1,0,6,2)\nw(1,1,0,-1)\nr(0,1,5,1)\n";

const DBCOP_JSON: &str = r#"{"params": {"id": 0}, "data": [
[{"events": [{"Write": {"variable": "x", "version": 1}}, {"Read": {"variable": "y", "version": null}}], "committed": true},
 {"events": [{"Write": {"variable": "y", "version": 2}}], "committed": false}],
[{"events": [{"Read": {"variable": "x", "version": 1}}], "committed": true}]]}"#;

const DBCOP_TEXT: &str = "// Two sessions.\n[x:=1 y==?] [y:=2]!\n---\n[x==1]\n";

/// Returns each operation with its session.
fn operations(text: &str) -> Vec<String> {
    let history = History::parse(text).unwrap();
    history
        .operations
        .iter()
        .map(|it| format!("{}: {it}", it.session))
        .collect()
}

/// Returns the EDN of operations that follow each other, each given by its fields.
fn sequential(operations: &[&str]) -> String {
    operations
        .iter()
        .map(|it| format!("{{:type :invoke {it}}}\n{{:type :ok {it}}}\n"))
        .collect()
}

fn without_lines(mut history: History) -> History {
    history.operations.iter_mut().for_each(|it| it.line = None);
    history
}

#[test]
fn formats_are_detected() {
    let samples = [
        JSON,
        EDN,
        JEPSEN_JSON,
        LOG,
        AWDIT,
        PLUME,
        DBCOP_JSON,
        DBCOP_TEXT,
    ];
    for (text, &format) in samples.into_iter().zip(Format::ALL) {
        assert_eq!(Format::detect(text), Some(format));
        assert_eq!(
            Format::detect(&format!("\u{feff}\r\n{}", text.replace('\n', "\r\n"))),
            Some(format)
        );
        assert_eq!(format.name().parse(), Ok(format));
    }
}

#[test]
fn json_is_read_and_written() {
    let history = History::parse(JSON).unwrap();
    let lines: Vec<_> = history
        .operations
        .iter()
        .map(|it| it.line.unwrap())
        .collect();
    assert_eq!((lines, &history.initial), (vec![3, 4, 5], &0.into()));
    let history = without_lines(history);
    assert_eq!(
        history.operations[1],
        Operation::new(2, [Step::cas("x", 1, 2)]).unknown_since(2)
    );
    serde_json::from_str::<serde_json::Value>(&history.to_json()).unwrap();
    assert_eq!(
        without_lines(History::parse(&history.to_json()).unwrap()),
        history
    );
    assert_eq!(
        History::parse(&History::new().to_json()),
        Err(ParseError::Empty)
    );
}

#[test]
fn jepsen_formats_give_the_same_history() {
    let expected = [
        "0: write register = 1",
        "1: cas register from 1 to 2 (outcome unknown)",
        "0: read register = 2",
        "2: write register = 3 (failed)",
    ];
    assert_eq!(operations(EDN), expected);
    let [edn, json, log] =
        [EDN, JEPSEN_JSON, LOG].map(|text| without_lines(History::parse(text).unwrap()));
    assert_eq!((&edn, &edn), (&json, &log));
    assert!(check(&edn, Level::Linearizable).unwrap().holds());
}

#[test]
fn jepsen_workloads_are_recognised() {
    let cases: &[(&[&str], &[&str])] = &[
        (
            &[":f :write :value [7 1]", ":f :cas :value [8 [1 2]]"],
            &["0: write 7 = 1", "0: cas 8 from 1 to 2"],
        ),
        (&[":f :cas :value [1 2]"], &["0: cas register from 1 to 2"]),
        (
            &[":f :txn :value [7 [[:w :x 1]]]"],
            &["0: write [7, \"x\"] = 1"],
        ),
        (
            &[
                r#":f :get :key "k" :value """#,
                r#":f :append :key "k" :value "a""#,
            ],
            &[r#"0: read k = """#, r#"0: append "a" to k"#],
        ),
        (
            &[":f :acquire"],
            &[r#"0: cas register from null to "held""#],
        ),
    ];
    for (fields, expected) in cases {
        assert_eq!(operations(&sequential(fields)), *expected);
    }
    assert_eq!(
        operations("0 :invoke :read nil\n0 :ok :read [7 1]"),
        ["0: read 7 = 1"]
    );
    assert_eq!(
        operations(TRANSACTIONS),
        ["0: append 1 to x; read x = [1]; write y = 2"]
    );
}

#[test]
fn jepsen_registers_begin_at_zero_only_if_nothing_else_explains_a_read() {
    let initial = |operations: &[&str]| History::parse(&sequential(operations)).unwrap().initial;
    let (read, write) = (":f :read :value 0", ":f :write :value 0");
    assert_eq!(initial(&[read, write]), 0.into());
    assert_eq!(initial(&[":f :cas :value [0 1]"]), 0.into());
    assert_eq!(initial(&[write, read]), Value::Nil);
    assert_eq!(initial(&[read, ":f :read :value nil"]), Value::Nil);
    assert_eq!(initial(&[":f :read :value 3"]), Value::Nil);
}

#[test]
fn unpaired_jepsen_events_are_kept() {
    let text =
        "{:type :ok :f :read :value 1 :process 1} {:type :invoke :f :write :value 1 :process 2}";
    assert_eq!(
        operations(text),
        [
            "1: read register = 1",
            "2: write register = 1 (outcome unknown)"
        ]
    );
    assert!(
        !History::parse("{:type :ok :f :read :value 1}")
            .unwrap()
            .is_timed()
    );
}

#[test]
fn plain_formats_group_steps_into_transactions() {
    assert_eq!(
        operations(AWDIT),
        [
            "0: write 0 = 1; read 1 = 0",
            "0: read 0 = 1",
            "1: write 1 = 0"
        ]
    );
    assert_eq!(
        operations(PLUME),
        [
            "5: write 0 = 1; read 0 = 1",
            "6: read 1 = 0",
            "0: write 1 = 1 (failed)"
        ]
    );
    assert_eq!(History::parse(PLUME).unwrap().initial, 0.into());
}

#[test]
fn dbcop_formats_give_the_same_history() {
    let expected = [
        "1: write x = 1; read y = null",
        "1: write y = 2 (failed)",
        "2: read x = 1",
    ];
    let sessions = DBCOP_JSON
        .split_once(r#""data":"#)
        .unwrap()
        .1
        .strip_suffix('}')
        .unwrap();
    for text in [DBCOP_JSON, sessions, DBCOP_TEXT] {
        assert_eq!(operations(text), expected);
    }
}

#[test]
fn errors_name_the_line_and_the_cause() {
    let deep = format!("{{:value {}", "[#_#tag ".repeat(100_000));
    let cases = [
        (" \n", "the history is empty"),
        (
            "hello",
            "the format is not recognised; the formats are json, jepsen-edn,",
        ),
        (
            "[\n{\"session\": 1, \"steps\": []}",
            "line 2: expected a closing bracket",
        ),
        (
            "{\"session\": 1, \"steps\": [], \"ende\": 1}",
            "line 1: unknown field \"ende\"",
        ),
        ("{\"steps\": []}", "line 1: expected the field \"session\""),
        (
            "{\"session\": 1, \"start\": -1}",
            "line 1: expected a time that is an integer",
        ),
        (
            "{\"session\": 1, \"steps\": [[\"cas\", 1, 2]]}",
            "line 1: expected a step such as",
        ),
        (
            "\n{:type :invoke :f :add :value 1}",
            "line 2: the operation \"add\" is not supported",
        ),
        ("{:type :done}", "line 1: expected an event whose type is"),
        (
            "0 :invoke :read nil\n0 :ok :read",
            "line 2: expected a value",
        ),
        (
            "0 :invoke :write 1\n1 :invoke :read nil\n1 :ok :read #{1}",
            "line 2: expected a read of a register",
        ),
        ("w 1 2\nr 1", "line 2: expected `r KEY VALUE`"),
        (&deep, "line 1: expected at most 64 levels of nesting"),
    ];
    for (text, expected) in cases {
        let error = History::parse(text).unwrap_err().to_string();
        assert!(error.starts_with(expected), "{error}");
    }
    assert!(matches!(
        History::parse_as(AWDIT, Format::JepsenLog),
        Err(ParseError::Expected { .. })
    ));
}

/// Replaces, repeats or deletes random parts of `text`.
fn mutate(text: &str, rng: &mut SmallRng) -> String {
    const INSERTIONS: &str = "{ } [ ] ( ) \" \\ \\u \\ud800 # #_ #{ ; : , - 0 1 2 nil null ä 😀 \n :ok :info :append :cas 1e9";
    let insertions: Vec<&str> = INSERTIONS.split(' ').collect();
    let mut text: Vec<char> = text.chars().collect();
    for _ in 0..rng.random_range(1..4) {
        let at = rng.random_range(0..=text.len());
        let end = text.len().min(at + rng.random_range(0..3_usize).pow(3));
        let replacement = match rng.random_range(0..4) {
            0 => Vec::new(),
            1 => text[at..end].repeat(2),
            _ => insertions.choose(rng).unwrap().chars().collect(),
        };
        text.splice(at..end, replacement);
    }
    text.into_iter().collect()
}

#[test]
fn damaged_files_are_checked_or_refused() {
    let (rng, mut parsed) = (&mut SmallRng::seed_from_u64(1), 0);
    for _ in 0..6_000 {
        let text = mutate(
            [
                JSON,
                EDN,
                JEPSEN_JSON,
                LOG,
                TRANSACTIONS,
                AWDIT,
                PLUME,
                DBCOP_JSON,
                DBCOP_TEXT,
            ]
            .choose(rng)
            .unwrap(),
            rng,
        );
        let other = History::parse_as(&text, *Format::ALL.choose(rng).unwrap());
        for history in [History::parse(&text), other].into_iter().flatten() {
            parsed += 1;
            assert_eq!(
                without_lines(History::parse(&history.to_json()).unwrap()),
                without_lines(history.clone())
            );
            let verdict = check(&history, *Level::ALL.choose(rng).unwrap());
            if let Some(violation) = verdict.as_ref().ok().and_then(|it| it.violation()) {
                assert!(violation.to_string().contains("#1"));
                roxmltree::Document::parse(&violation.to_svg()).unwrap();
            }
        }
    }
    assert!(parsed > 1_000, "only {parsed} damaged files were histories");
}

#[test]
fn every_json_text_of_serde_is_read_with_the_same_value() {
    fn convert(json: &serde_json::Value) -> Option<Value> {
        Some(match json {
            serde_json::Value::Null => Value::Nil,
            serde_json::Value::Bool(value) => (*value).into(),
            serde_json::Value::Number(number) => number.as_i64()?.into(),
            serde_json::Value::String(text) => text.as_str().into(),
            serde_json::Value::Array(list) => {
                list.iter().map(convert).collect::<Option<Vec<_>>>()?.into()
            }
            serde_json::Value::Object(_) => return None,
        })
    }
    let (rng, mut compared) = (&mut SmallRng::seed_from_u64(2), 0);
    for _ in 0..10_000 {
        let text = mutate(
            r#"[-12, "a\"\\\/\b\f\n\r\t\u0041\ud83d\ude00", [null, true, false], [], 305]"#,
            rng,
        );
        if let Ok(json) = serde_json::from_str(&text) {
            let ours: Value = text.parse().expect(&text);
            assert!(convert(&json).is_none_or(|theirs| theirs == ours), "{text}");
            compared += 1;
        }
    }
    assert!(compared > 1_000, "only {compared} damaged texts were JSON");
}
