//! `inventory failover` starts three members as processes, kills the leader, and continues with the other two.
//!
//! The members talk to each other over gRPC, on ports that the system chooses. They take requests from their standard input
//! instead of HTTP, and end when that closes, so they do not outlive this command even if it is killed.

use inventory::{Command, Goods, Inventory, Response};
use quorate::{GroupId, Node, NodeId, NodeOptions, Replica, Tuning};
use std::error::Error;
use std::io::{Write, stdin, stdout};
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Child;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::{TcpListener, UnixStream};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// A run takes seconds. This limit only ends one that is stuck.
const TIMEOUT: Duration = Duration::from_secs(300);
/// The initial stock.
const APPLES: i64 = 10;
/// A member's answer while it has no leader.
const RETRY: &str = "retry";

pub async fn run() -> Result<()> {
    match &Vec::from_iter(std::env::args().skip(2))[..] {
        [] => supervise().await,
        [flag, id] if flag == "--member" => serve(NodeId(id.parse()?)).await,
        _ => Err("`failover` takes no arguments".into()),
    }
}

/// Runs the demonstration, and removes its processes and files also after an error or a signal.
async fn supervise() -> Result<()> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let mut hangup = signal(SignalKind::hangup())?;
    let directory = tempfile::tempdir()?;
    tokio::select! {
        biased;
        _ = interrupt.recv() => Err("interrupted".into()),
        _ = terminate.recv() => Err("terminated".into()),
        _ = hangup.recv() => Err("the terminal has closed".into()),
        () = sleep(TIMEOUT) => Err(format!("no result after {TIMEOUT:?}").into()),
        result = demonstrate(directory.path()) => result,
    }
}

async fn demonstrate(directory: &Path) -> Result<()> {
    let mut members = Vec::new();
    let mut addresses = Vec::new();
    for id in (1..=3).map(NodeId) {
        let mut member = Member::spawn(id, directory)?;
        let address = member.receive().await?;
        let pid = member.process.id();
        writeln!(stdout(), "{id} is process {pid} with gRPC at {address}")?;
        addresses.push(address);
        members.push(member);
    }
    for member in &mut members {
        member.send(&addresses.join(" ")).await?;
    }
    expect_stock(&mut members, APPLES).await?;
    members[0].expect("order 1", Response::Fulfilled).await?;

    let leader = members[0].ask("leader").await?;
    let position = members.iter().position(|it| it.id.to_string() == leader);
    let mut killed = members.remove(position.ok_or("the leader is not a member")?);
    killed.process.kill()?;
    let status = killed.process.wait()?;
    writeln!(stdout(), "killed the leader {leader} with {status}")?;

    expect_stock(&mut members, APPLES - 1).await?;
    let leader = members[0].ask("leader").await?;
    writeln!(stdout(), "the leader is now {leader}")?;
    members[0].expect("order 2", Response::Fulfilled).await?;
    expect_stock(&mut members, APPLES - 2).await?;
    Ok(writeln!(stdout(), "no order was lost")?)
}

async fn expect_stock(members: &mut [Member], apples: i64) -> Result<()> {
    for member in members {
        member.expect("stock", Response::InStock(apples)).await?;
    }
    Ok(())
}

/// A process that runs [`serve`].
struct Member {
    id: NodeId,
    process: Child,
    /// The other end of its standard input and output.
    lines: Lines<BufReader<UnixStream>>,
}

impl Drop for Member {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Member {
    fn spawn(id: NodeId, directory: &Path) -> Result<Self> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let lines = BufReader::new(UnixStream::from_std(ours)?).lines();
        let process = std::process::Command::new(std::env::current_exe()?.canonicalize()?)
            .args(["failover", "--member", &id.0.to_string()])
            .current_dir(directory)
            .stdin(OwnedFd::from(theirs.try_clone()?))
            .stdout(OwnedFd::from(theirs))
            .spawn()?;
        Ok(Self { id, process, lines })
    }

    async fn send(&mut self, text: &str) -> Result<()> {
        let line = format!("{text}\n");
        let sent = self.lines.get_mut().write_all(line.as_bytes()).await;
        Ok(sent.map_err(|error| format!("{} has ended: {error}", self.id))?)
    }

    async fn receive(&mut self) -> Result<String> {
        let line = self.lines.next_line().await.ok().flatten();
        Ok(line.ok_or_else(|| format!("{} has ended", self.id))?)
    }

    /// Repeats `request` until it has an answer. That is safe, because the inventory fulfils each order number once.
    async fn ask(&mut self, request: &str) -> Result<String> {
        loop {
            self.send(request).await?;
            let answer = self.receive().await?;
            if answer != RETRY {
                return Ok(answer);
            }
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn expect(&mut self, request: &str, expected: Response) -> Result<()> {
        let answer = self.ask(request).await?;
        writeln!(stdout(), "  {request} at {}: {answer}", self.id)?;
        if answer != format!("{expected:?}") {
            return Err(format!("expected {expected:?}").into());
        }
        Ok(())
    }
}

/// Prints this member's address, reads those of all members, and then answers each line with one line.
async fn serve(me: NodeId) -> Result<()> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    writeln!(stdout(), "{}", listener.local_addr()?)?;
    // Reading blocks only the main thread. The node runs on the runtime's workers.
    let mut lines = stdin().lines();
    let addresses = lines.next().ok_or("no addresses of members")??;
    let members = (1..).map(NodeId).zip(addresses.split(' '));
    let mut inventory = Inventory::default();
    inventory.stock.insert("apples".to_owned(), APPLES);

    let options = NodeOptions::new("shop", me, members, format!("shop-data/{me}"));
    let node = Node::open_on(listener, options)?;
    let shop = Replica::start(&node, GroupId(1), Tuning::default(), inventory)?;
    node.connect();
    for line in lines {
        writeln!(stdout(), "{}", answer(&shop, &line?).await?)?;
    }
    Ok(node.shutdown().await?)
}

async fn answer(shop: &Replica<Inventory>, request: &str) -> Result<String> {
    if request == "leader" {
        let leader = shop.status().leader;
        return Ok(leader.map_or(RETRY.to_owned(), |id| id.to_string()));
    }
    let order = request.strip_prefix("order ").map(str::parse).transpose()?;
    let (item, pieces) = ("apples".to_owned(), 1);
    let goods = Goods { item, pieces };
    // Any member takes any request. A write is answered once a majority has it on disk.
    let response = match order {
        Some(order) => shop.apply(Command::Fulfil { order, goods }).await,
        None => shop.query(goods.item).await,
    };
    match response {
        Ok(response) => Ok(format!("{response:?}")),
        // A numbered order is idempotent, so it may be repeated even if it has taken effect.
        Err(error) if error.is_retryable() => Ok(RETRY.to_owned()),
        Err(error) => Err(error.into()),
    }
}
