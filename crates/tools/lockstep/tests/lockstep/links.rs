//! Connections between hosts, and their faults.

use crate::{SECOND, timed};
use quorate_lockstep::{Host, set_names, simulate};
use quorate_test_macros::uses_simulation;
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::thread;

/// Starts a server that returns what it receives.
fn echo_server() -> (Host, SocketAddr) {
    let server = Host::named("server");
    let listener = server.run(|| TcpListener::bind("10.0.0.1:80").unwrap());
    let address = listener.local_addr().unwrap();
    let serve =
        |stream: TcpStream| drop(thread::spawn(move || io::copy(&mut &stream, &mut &stream)));
    server.run(|| thread::spawn(move || listener.incoming().flatten().for_each(serve)));
    (server, address)
}

/// Sends `length` bytes and waits for at most 10 s until they are back.
fn echo(mut stream: &TcpStream, length: usize) -> Result<(), ErrorKind> {
    stream.set_read_timeout(Some(10 * SECOND)).unwrap();
    let sent = stream.write_all(&vec![7; length]);
    sent.and_then(|()| stream.read_exact(&mut vec![0; length]))
        .map_err(|error| error.kind())
}

#[uses_simulation]
#[test]
fn a_long_stream_arrives_whole_and_ends() {
    simulate(3, || {
        let stream = TcpStream::connect(echo_server().1).unwrap();
        let sent = Vec::from_iter((0..5_000_000).map(|index| (index % 251) as u8));
        let mut received = Vec::new();
        thread::scope(|scope| {
            scope.spawn(|| {
                (&stream)
                    .write_all(&sent)
                    .and(stream.shutdown(Shutdown::Write))
                    .unwrap()
            });
            thread::sleep(SECOND);
            (&stream).read_to_end(&mut received).unwrap();
        });
        assert!(received == sent);
    });
}

#[uses_simulation]
#[test]
fn addresses_and_names_behave_as_with_the_kernel() {
    simulate(1, || {
        let listener = TcpListener::bind("0.0.0.0:80").unwrap();
        assert_eq!(
            TcpListener::bind("0.0.0.0:80").unwrap_err().kind(),
            ErrorKind::AddrInUse
        );
        assert!(TcpStream::connect("server:80").is_err());
        set_names("10.1.2.3 server\n");
        let client = TcpStream::connect("server:80").unwrap();
        assert_eq!(client.peer_addr().unwrap().to_string(), "10.1.2.3:80");
        assert_eq!(listener.accept().unwrap().1, client.local_addr().unwrap());
        drop(listener);
        let error = TcpStream::connect("localhost:80").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionRefused);

        let [one, other] = [(); 2].map(|()| UdpSocket::bind("127.0.0.1:0").unwrap());
        one.send_to(b"ping", other.local_addr().unwrap()).unwrap();
        assert_eq!(
            other.recv_from(&mut [0; 9]).unwrap(),
            (4, one.local_addr().unwrap())
        );
    });
}

#[uses_simulation]
#[test]
fn a_cut_holds_bytes_and_new_connections() {
    simulate(3, || {
        let (server, address) = echo_server();
        let mut stream = TcpStream::connect(address).unwrap();
        server.cut(Host::TEST, true);
        assert_eq!(echo(&stream, 5), Err(ErrorKind::WouldBlock));
        assert_eq!(
            (Host::TEST.bytes_sent(server), server.bytes_sent(Host::TEST)),
            (5, 0)
        );
        let error = TcpStream::connect_timeout(&address, SECOND).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);

        let late = thread::spawn(move || timed(|| echo(&TcpStream::connect(address).unwrap(), 9)));
        thread::sleep(SECOND * 7 / 2);
        server.cut(Host::TEST, false);
        stream.read_exact(&mut [0; 5]).unwrap();
        assert_eq!(late.join().unwrap(), (Ok(()), 3));
    });
}

#[uses_simulation]
#[test]
fn a_link_can_be_slow() {
    simulate(3, || {
        let (server, address) = echo_server();
        let stream = TcpStream::connect(address).unwrap();
        server.delay(Host::TEST, 2 * SECOND);
        assert_eq!(timed(|| echo(&stream, 1)), (Ok(()), 2));
        Host::TEST.limit_rate(server, Some(80_000));
        assert_eq!(timed(|| echo(&stream, 50_000)), (Ok(()), 7));
    });
}

#[uses_simulation]
#[test]
fn a_large_packet_stops_only_its_connection() {
    simulate(1, || {
        let (server, address) = echo_server();
        let [large, small] = [(); 2].map(|()| TcpStream::connect(address).unwrap());
        Host::TEST.drop_packets_above(server, Some(1400));
        assert_eq!(echo(&large, 1401), Err(ErrorKind::WouldBlock));
        assert_eq!(echo(&large, 1), Err(ErrorKind::WouldBlock));
        assert_eq!(echo(&small, 1400), Ok(()));
        server.reset_connections(Host::TEST);
        assert_eq!(echo(&small, 1), Err(ErrorKind::BrokenPipe));
    });
}

#[uses_simulation]
#[test]
fn a_host_without_power_is_silent_until_it_returns() {
    simulate(3, || {
        let (server, address) = echo_server();
        let stream = TcpStream::connect(address).unwrap();
        assert_eq!(echo(&stream, 1), Ok(()));
        server.lose_power();
        assert_eq!(echo(&stream, 1), Err(ErrorKind::WouldBlock));
        server.run(|| {});
        assert_eq!(timed(|| (&stream).read(&mut [0]).unwrap()), (0, 0));
    });
}
