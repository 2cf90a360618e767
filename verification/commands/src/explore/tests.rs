//! Which configuration is explored.

use clap::Parser;
use quorate_model::ModelScenario;

use super::*;
use crate::echo::echo;

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    args: ExploreArgs,
}

fn protocols(scope: Scope) -> Vec<Checks> {
    let small = Checks::new("small").safety(echo("one")).safety(echo("two"));
    let toured = Checks::new("toured").safety(echo("short"));
    let toured = match scope {
        Scope::Quick => toured,
        Scope::Ci | Scope::Deep => toured.safety(echo("long")),
    };
    vec![small, toured.tour("long").optional()]
}

fn chosen(arguments: &[&str]) -> Result<String, Failure> {
    let line = Line::parse_from([&["explore"], arguments].concat());
    let (_, configurations) = line.args.configurations(&protocols)?;
    let titles = configurations.iter().map(|one| one.title());
    Ok(titles.collect::<Vec<_>>().join(", "))
}

#[test]
fn the_tour_comes_first_and_others_by_name() {
    assert_eq!(chosen(&[]).unwrap(), "one, two");
    assert_eq!(chosen(&["--configuration", "tw"]).unwrap(), "two, one");
    assert_eq!(chosen(&["toured"]).unwrap(), "long, short");
    assert_eq!(chosen(&["Toured"]).unwrap(), "long, short");
    let error = chosen(&["--configuration", "huge"]).unwrap_err();
    assert!(
        error.to_string().ends_with(r#"known: "one", "two""#),
        "{error}"
    );
}

#[test]
fn stateright_opens_the_small_configuration_instead_of_the_playground() {
    let protocols = |_| {
        let checks = Checks::new("echo").safety(echo("large")).tour("large");
        let checks = checks.playground(|| Box::new(echo("any")));
        vec![checks.small(|| Box::new(echo("small")))]
    };
    let first = |options: &str| {
        let args = Line::parse_from(options.split(' ')).args;
        args.configurations(&protocols).unwrap().1[0]
            .title()
            .to_owned()
    };
    assert_eq!(first("explore"), PLAYGROUND);
    assert_eq!(first("explore --configuration small"), "small");
    assert_eq!(
        first("explore --stateright --configuration play"),
        PLAYGROUND
    );
    for options in ["", " --configuration small", " --bound crashes=1"] {
        assert_eq!(first(&format!("explore --stateright{options}")), "small");
    }
}

#[test]
fn a_port_alone_is_one_of_this_machine() {
    let listens = |at| {
        let line = Line::try_parse_from(["explore", "--address", at]);
        line.map(|line| line.args.address.to_string())
    };
    assert_eq!(listens("3001").unwrap(), "127.0.0.1:3001");
    assert_eq!(listens(":3001").unwrap(), "127.0.0.1:3001");
    assert_eq!(listens("[::1]:0").unwrap(), "[::1]:0");
    let error = listens("localhost").unwrap_err().to_string();
    assert!(error.contains("such as 127.0.0.1:3000"), "{error}");
}

#[test]
fn liveness_configurations_can_be_explored() {
    let live =
        |name| echo(name).eventually("answered", |state| state.clients().outputs().count() > 0);
    let titles = |arguments: &[&str], has_safety: bool| {
        let protocols = |_| {
            let checks = Checks::new("echo")
                .liveness(live("slow"))
                .liveness(live("fast"));
            vec![if has_safety {
                checks.safety(echo("safe"))
            } else {
                checks
            }]
        };
        let line = Line::parse_from([&["explore"], arguments].concat());
        let (_, all) = line.args.explorables(&protocols).unwrap();
        Vec::from_iter(all.iter().map(Explorable::title)).join(", ")
    };
    assert_eq!(titles(&[], true), "safe, slow, fast");
    assert_eq!(
        titles(&["--configuration", "fast"], true),
        "fast, slow, safe"
    );
    assert_eq!(titles(&[], false), "slow, fast");
}

#[test]
fn plain_models_are_explored_but_not_in_stateright() {
    struct Switch;
    impl stateright::Model for Switch {
        type State = bool;
        type Action = ();
        fn init_states(&self) -> Vec<bool> {
            vec![false]
        }
        fn actions(&self, _: &bool, actions: &mut Vec<()>) {
            actions.push(());
        }
        fn next_state(&self, is_on: &bool, (): ()) -> Option<bool> {
            Some(!is_on)
        }
    }
    let protocols = |_| {
        let switch =
            ModelScenario::new("switch", Switch).always_eventually("on", |_, is_on| *is_on);
        vec![Checks::new("both").safety(echo("nodes")).model(switch)]
    };
    let args = |arguments: &[&str]| Line::parse_from([&["explore"], arguments].concat()).args;
    let titles = |arguments| {
        let (_, all) = args(arguments).explorables(&protocols)?;
        Ok::<_, Failure>(Vec::from_iter(all.iter().map(Explorable::title)).join(", "))
    };
    assert_eq!(titles(&[]).unwrap(), "nodes, switch, switch");
    assert_eq!(
        titles(&["--configuration", "swi"]).unwrap(),
        "switch, switch, nodes"
    );
    let unknown = titles(&["--configuration", "x"]).unwrap_err().to_string();
    assert!(
        unknown.ends_with(r#"known: "nodes", "switch""#),
        "{unknown}"
    );
    let refused = args(&["--configuration", "swi", "--stateright"]).run(&protocols);
    assert!(matches!(refused, Err(Failure::Usage(text)) if text.contains("plain model")));
}

/// All tests share a working directory, so this one runs itself again in a project that has a page of its own.
#[test]
fn stateright_page_ignores_the_files_of_a_project() {
    use std::io::Read;
    use std::{env, fs, net::TcpStream, path::Path, process::Command, sync::mpsc, thread};

    const OWN: &str = "a file of the project";
    if !Path::new("ui/app.js").exists() {
        let project = tempfile::tempdir().unwrap();
        fs::create_dir(project.path().join("ui")).unwrap();
        for name in ["index.htm", "app.css", "app.js", "knockout-3.5.0.js"] {
            fs::write(project.path().join("ui").join(name), OWN).unwrap();
        }
        let mut test = Command::new(env::current_exe().unwrap());
        test.arg("stateright_page_ignores_the_files_of_a_project");
        let output = test.current_dir(&project).output().unwrap();
        let said = String::from_utf8_lossy(&output.stdout);
        return assert!(said.contains("ok. 1 passed"), "{said}");
    }
    let (sender, address) = mpsc::channel();
    thread::spawn(move || {
        let (echo, anywhere) = (Explorable::new(echo("one")), ([127, 0, 0, 1], 0).into());
        let network = quorate_model::actors::ActorNetwork::Unordered;
        let ready = |address| sender.send(address).unwrap();
        explore_in_stateright_as("echo", &echo, network, anywhere, ready)
    });
    let address = address.recv().unwrap();
    assert!(Path::new("ui/app.js").exists());
    for path in ["/", "/app.css", "/app.js", "/knockout-3.5.0.js"] {
        let (mut stream, mut answer) = (TcpStream::connect(address).unwrap(), String::new());
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.contains(" 200 ") && !answer.contains(OWN), "{path}");
    }
}
