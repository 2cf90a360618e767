//! Stores in a whole member, their backup, and their salvage.

use super::{Bank, LONG, balance, once, options};
use crate::anywhere::{PATIENCE, credit};
use crate::shelf::Shelf;
use crate::{Failure, ensure};
use quorate::GroupId;
use quorate::node::{Finding, Severity};
use quorate::stored::{Ordered, Salvaged, Store};
use quorate_admin::Cluster;
use quorate_admin::backup::{self, Scope, Source};
use quorate_kv::{Client, ClientOptions};
use quorate_server::{Config, Server, Service};
use quorate_zab::Zab;
use std::net::TcpListener;
use std::path::Path;

const BANK: GroupId = GroupId(100);
const BRANCH: GroupId = GroupId(101);

/// The only member of a cluster, and the address for its clients.
fn config(data: &Path) -> Result<(Config, String), Failure> {
    let ports = [
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    ];
    let (peer, client) = (ports[0].local_addr()?, ports[1].local_addr()?);
    let text = format!(
        "cluster = 'released'\nid = 1\ndata = '{}'\n[members.1]\npeer = '{peer}'\nclient = '{client}'\n",
        data.join("1").display()
    );
    Ok((text.parse()?, client.to_string()))
}

enum Work<'a> {
    /// Credits 5 and 7, saves a backup to this file, and credits 1 each.
    Fill(&'a Path),
    /// Expects these balances.
    Read([u64; 2]),
}

/// Runs the member until `work` is done. A new member begins with `backup`.
async fn serve(data: &Path, backup: Option<&Path>, work: Work<'_>) -> Result<(), Failure> {
    let (config, address) = config(data)?;
    let mut server = Server::open(config).await?;
    let mut options = options(LONG);
    options.backup = backup.map(Path::to_owned);
    let banks = [
        server.replicate_stored(BANK, "bank", options.clone(), Shelf::open)?,
        server.replicate_stored_on::<Zab<Ordered>, _>(BRANCH, "branch", options, Shelf::open)?,
    ];
    let closed = || vec![Finding::new("closed", Severity::Notice, "it is Sunday")];
    server.add(Service::new("counter").findings(closed));
    server.accept_http1();
    let kv = server.kv().clone();
    let worked = async {
        let cluster = Cluster::new(vec![address.clone()], None);
        cluster.init(&[], PATIENCE).await?;
        kv.ready(PATIENCE).await?;
        for bank in &banks {
            bank.ready(PATIENCE).await?;
        }
        match work {
            Work::Fill(file) => fill(&banks, address, file).await,
            Work::Read(expected) => {
                let found = [balance(&banks[0]).await?, balance(&banks[1]).await?];
                ensure(found == expected, "a member has its stores")
            }
        }
    };
    let mut outcome = Err("the member has stopped by itself".into());
    server.run_until(async { outcome = worked.await }).await?;
    outcome
}

async fn fill(banks: &[Bank; 2], address: String, file: &Path) -> Result<(), Failure> {
    for (bank, amount) in banks.iter().zip([5, 7]) {
        once(bank, credit("anna", amount)).await?;
    }
    let options = ClientOptions {
        timeout: PATIENCE,
        ..ClientOptions::default()
    };
    let source = Source::Cluster {
        cluster: &Cluster::new(vec![address.clone()], None),
        store: &Client::new([address], options)?,
        timeout: PATIENCE,
    };
    backup::save(&source, Scope::All, file, &|_, _| ()).await?;
    for bank in banks {
        once(bank, credit("anna", 1)).await?;
    }
    Ok(())
}

pub async fn write(data: &Path) -> Result<(), Failure> {
    serve(data, None, Work::Fill(&data.join("backup"))).await
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    let new = tempfile::tempdir()?;
    let rescued = new.path().join("rescued");
    let Salvaged {
        index,
        commands: _,
        losses,
        ..
    } = config(data)?.0.salvage(BANK).run(Shelf::open, &rescued)?;
    let mut shelf = Shelf::open(&new.path().join("shelf"))?;
    shelf.import(&rescued)?;
    ensure(
        index.0 > 0 && losses.is_empty() && shelf.reader()?.balance("anna") == 6,
        "a stopped member gives a backup",
    )?;
    serve(data, None, Work::Read([6, 8])).await?;
    serve(new.path(), Some(&data.join("backup")), Work::Read([5, 7])).await
}
