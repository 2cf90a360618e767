//! The pages of other sites cannot use an explorer, and a protocol's text cannot become a part of its page.

use super::{ask, body, serve};
use crate::toys::{Group, Inert, N1, N2, Toy};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Explorable;
use quorate_model::actors::{ActorNetwork, explore_in_stateright};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::thread;

/// n1 sends markup to n2 when it starts.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Sender;

impl Machine for Sender {
    type Config = Group;
    type Command = ();
    type Message = String;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply(_: &mut (), _: &()) {}
    fn start(group: &Group, _: &(), fx: &mut Effects<Self>) -> Self {
        if group.me == N1 {
            fx.send(N2, "</text><i>a & b</i>".to_owned());
        }
        Sender
    }
    fn step(&mut self, _: &Group, event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Receive { .. } = event {
            fx.output(());
        }
    }
    fn backed(_: NodeId, _: &String, _: &()) -> bool {
        true
    }
}

fn serve_in_stateright() -> SocketAddr {
    let (sender, address) = mpsc::channel();
    thread::spawn(move || {
        let toy = Explorable::new(Toy::<Sender>::new(2));
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| sender.send(address).expect("the test waits");
        explore_in_stateright(&toy, ActorNetwork::Unordered, anywhere, ready).expect("a port");
    });
    address.recv().expect("an address")
}

fn status(address: SocketAddr, line: &str, headers: &str) -> String {
    let mut stream = TcpStream::connect(address).expect("it listens");
    let request = format!("{line} HTTP/1.0\r\n{headers}\r\nContent-Length: 0\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("sent");
    let mut response = String::new();
    stream.read_to_string(&mut response).expect("text");
    response[9..12].to_owned()
}

fn assert_refuses_pages(address: SocketAddr, post: &str) {
    assert_eq!(status(address, "GET /", "Host: page.example"), "403");
    let from = |origin: &str| format!("Host: localhost:1\r\nOrigin: http://{origin}");
    assert_eq!(status(address, post, &from("page.example")), "403");
    assert_eq!(status(address, post, &from("localhost:1")), "200");
}

#[test]
fn our_explorer_refuses_the_pages_of_other_sites() {
    let address = serve(|| vec![Explorable::new(Toy::<Inert>::new(1))]);
    assert_refuses_pages(address, "POST /state");
}

#[test]
fn the_explorer_of_stateright_refuses_the_pages_of_other_sites() {
    assert_refuses_pages(serve_in_stateright(), "POST /.runtocompletion");
}

#[test]
fn a_message_is_text_in_the_diagram_of_stateright() {
    let steps = body(&ask(serve_in_stateright(), "GET", "/.states/0", ""));
    let steps = steps.as_array().expect("a list");
    let mut diagrams = steps.iter().filter_map(|step| step["svg"].as_str());
    let diagram = diagrams.find(|it| it.contains("<i>") || it.contains("&lt;i"));
    let document = roxmltree::Document::parse(diagram.expect("a delivery")).expect("valid XML");
    let mut texts = document.descendants().filter_map(|node| node.text());
    assert!(texts.any(|text| text.contains("</text><i>a & b</i>")));
}
