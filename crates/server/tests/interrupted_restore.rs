//! A restore that is interrupted while it imports a program's data, and is then run again.

// A failed `unwrap` in a helper fails the test, as it should.
#![allow(clippy::unwrap_used)]

use bytes::{Bytes, BytesMut};
use parking_lot::Mutex;
use quorate::replica::Comparison;
use quorate::timers::TimersPart;
use quorate::{Replica, Timers, Wire, wire_by_serde};
use quorate_admin::Cluster;
use quorate_admin::backup::{self, BackupError, Conflict, Restore, Scope, Source};
use quorate_client::Backup;
use quorate_kv::backup::RESTORING;
use quorate_kv::{Client, ClientOptions, Map};
use quorate_process::ports::reserve;
use quorate_server::{Config, Data, Export, Server, Service};
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tonic::Status;

const DEADLINE: Duration = Duration::from_secs(60);

/// Seats that are held for a time. Its records end with the timers, even if there are none yet.
#[derive(Clone, Debug, Default, PartialEq)]
struct Hall {
    seats: Vec<u32>,
    timers: Timers<u32>,
}

#[derive(Serialize, Deserialize)]
enum Record {
    Clear,
    Seat(u32),
    Timers(TimersPart<u32>),
}

wire_by_serde!(Record);

fn hall(seats: &[u32]) -> Hall {
    let mut hall = Hall::default();
    for &seat in seats {
        hall.seats.push(seat);
        hall.timers.set(seat, DEADLINE);
    }
    hall
}

/// The two halls of a member.
#[derive(Default)]
struct Venue {
    halls: [Hall; 2],
    /// The number of records after which imports fail; `None` if they never do.
    imports_left: Option<usize>,
}

const NAMES: [&str; 2] = ["east", "west"];

/// One hall of a venue, by its position.
struct HallData(Arc<Mutex<Venue>>, usize);

#[tonic::async_trait]
impl Data for HallData {
    fn check_complete(&self) -> Result<(), String> {
        Ok(())
    }

    fn comparison(&self) -> Option<Comparison> {
        None
    }

    fn copy_with_members_of(&self, _: &Replica<Map>) {}

    fn backup(&self) -> Backup {
        Backup::Records
    }

    async fn export(&self) -> Result<Export, Status> {
        let hall = self.0.lock().halls[self.1].clone();
        let mut records = vec![Record::Clear];
        records.extend(hall.seats.iter().copied().map(Record::Seat));
        records.extend(hall.timers.to_parts().into_iter().map(Record::Timers));
        let encode = |record: &Record| {
            let mut bytes = BytesMut::new();
            record.encode(&mut bytes);
            bytes.freeze()
        };
        let records = Vec::from_iter(records.iter().map(encode));
        Ok(Export::new(records, hall == Hall::default()))
    }

    fn check_record(&self, record: Bytes) -> Result<(), Status> {
        let decoded = Record::decode(record).map(drop);
        decoded.map_err(|why| Status::invalid_argument(why.to_string()))
    }

    async fn import(&self, record: Bytes) -> Result<(), Status> {
        let venue = &mut *self.0.lock();
        match &mut venue.imports_left {
            Some(0) => return Err(Status::aborted("interrupted on purpose")),
            Some(left) => *left -= 1,
            None => {}
        }
        let hall = &mut venue.halls[self.1];
        match Record::decode(record).unwrap() {
            Record::Clear => *hall = Hall::default(),
            Record::Seat(seat) => hall.seats.push(seat),
            Record::Timers(part) => hall.timers.load(&part),
        }
        Ok(())
    }
}

/// The only member of a cluster, with clients for it.
struct Member {
    venue: Arc<Mutex<Venue>>,
    cluster: Cluster,
    store: Client,
    registers: quorate_register::Client,
    feed: quorate_feed::Client,
}

impl Member {
    /// Runs a new cluster until `work` is done with it.
    async fn run(work: impl AsyncFnOnce(&Member)) {
        let data = tempfile::tempdir().unwrap();
        let (dir, peer, client) = (
            data.path().display(),
            reserve().unwrap(),
            reserve().unwrap(),
        );
        let config = format!(
            "cluster = 'test'\nid = 1\ndata = '{dir}'\n[members.1]\npeer = '{peer}'\nclient = '{client}'\n"
        );
        let config: Config = config.parse().unwrap();
        let (mut server, venue) = (Server::open(config).await.unwrap(), Arc::default());
        for (at, name) in NAMES.into_iter().enumerate() {
            server.add(Service::new(name).data(name, HallData(Arc::clone(&venue), at)));
        }
        let (kv, endpoints) = (server.kv().clone(), vec![client.to_string()]);
        let options = ClientOptions {
            timeout: DEADLINE,
            ..ClientOptions::default()
        };
        let others = quorate_client::ClientOptions {
            timeout: DEADLINE,
            ..Default::default()
        };
        let member = Member {
            venue,
            cluster: Cluster::new(endpoints.clone(), None),
            store: Client::new(&endpoints, options).unwrap(),
            registers: quorate_register::Client::new(&endpoints, others).unwrap(),
            feed: quorate_feed::Client::new(&endpoints, others).unwrap(),
        };
        let worked = async {
            member.cluster.init(&[], DEADLINE).await.unwrap();
            kv.ready(DEADLINE).await.unwrap();
            work(&member).await;
        };
        server.run_until(worked).await.unwrap();
    }

    fn halls(&self) -> [Hall; 2] {
        self.venue.lock().halls.clone()
    }

    async fn save(&self, halls: [Hall; 2], file: &Path) {
        self.venue.lock().halls = halls;
        let source = Source::Cluster {
            cluster: &self.cluster,
            store: &self.store,
            timeout: DEADLINE,
        };
        let saved = backup::save(&source, Scope::All, file, &|_, _| ()).await;
        assert_eq!(saved.unwrap().added, 2);
    }

    async fn restore(&self, file: &Path, imports: Option<usize>) -> Result<(), BackupError> {
        self.venue.lock().imports_left = imports;
        let restore = Restore::new(&self.cluster, &self.store, DEADLINE);
        restore.apply(file, &|_, _| ()).await.map(drop)
    }

    async fn interrupt_restore(&self, file: &Path, imports: usize) {
        let result = self.restore(file, Some(imports)).await;
        let is_incomplete = matches!(result, Err(BackupError::Incomplete(_)));
        assert!(is_incomplete, "after {imports} records: {result:?}");
    }

    async fn assert_refused(&self, file: &Path, differing: &str) {
        let (before, result) = (self.halls(), self.restore(file, None).await);
        assert!(
            matches!(&result, Err(BackupError::Differs(Conflict::Data(name))) if name == differing),
            "{result:?}"
        );
        assert_eq!(self.halls(), before);
    }
}

/// The first hall has four records, and the second has five.
fn saved() -> [Hall; 2] {
    [hall(&[1, 2]), hall(&[3, 4, 5])]
}

#[tokio::test]
async fn a_restore_of_timers_can_be_repeated_after_any_record() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    Member::run(async |old| {
        old.store.put("key", "value").await.unwrap();
        old.registers.propose("register", "decided").await.unwrap();
        let messages = [Bytes::from("message")];
        old.feed.publish("author", messages).await.unwrap();
        old.save(saved(), &file).await;
    })
    .await;
    Member::run(async |new| {
        // Each run begins the half-restored hall again, and skips a complete one.
        for imports in (0..=4).chain(0..=4) {
            new.interrupt_restore(&file, imports).await;
        }
        new.restore(&file, None).await.unwrap();
        assert_eq!(new.halls(), saved());
        assert_eq!(new.store.get(RESTORING).await.unwrap(), None);
        assert_eq!(new.store.get("key").await.unwrap().unwrap().value, "value");
        let register = new.registers.read("register").await.unwrap();
        assert_eq!(register.unwrap(), "decided");
        assert_eq!(new.feed.retained().await.unwrap().len(), 1);
    })
    .await;
}

#[tokio::test]
async fn a_repeated_restore_overwrites_only_what_it_has_left_half_restored() {
    let dir = tempfile::tempdir().unwrap();
    let [file, other] = ["backup", "other"].map(|name| dir.path().join(name));
    Member::run(async |member| {
        member.save(saved(), &file).await;
        member.save([hall(&[7, 8]), hall(&[])], &other).await;
        member.venue.lock().halls = Default::default();

        member.interrupt_restore(&file, 2).await;
        member.assert_refused(&other, "east").await;

        // A client writes to a hall that the restore has not reached, and then to one that it has completed.
        member.venue.lock().halls[1] = hall(&[9]);
        member.assert_refused(&file, "west").await;
        member.venue.lock().halls[1] = hall(&[]);
        member.interrupt_restore(&file, 6).await;
        member.venue.lock().halls[0] = hall(&[9]);
        member.assert_refused(&file, "east").await;

        // The operator gives the restore up.
        member.venue.lock().halls[0] = hall(&[1, 2]);
        member.store.delete(RESTORING).await.unwrap();
        member.assert_refused(&file, "west").await;
    })
    .await;
}

#[tokio::test]
async fn a_repeated_restore_continues_after_the_messages_that_the_feed_has() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("backup");
    let message = |at: usize| (format!("author {}", at % 2), Bytes::from(at.to_string()));
    let messages = Vec::from_iter((0..700).map(message));
    Member::run(async |old| {
        old.feed.publish_authored(&messages).await.unwrap();
        old.save(saved(), &file).await;
    })
    .await;
    Member::run(async |new| {
        // An earlier restore has stopped here.
        new.feed.publish_authored(&messages[..301]).await.unwrap();
        for _ in 0..2 {
            new.restore(&file, None).await.unwrap();
            let retained = new.feed.retained().await.unwrap().into_iter();
            let retained = Vec::from_iter(retained.map(|it| (it.author, it.body)));
            assert_eq!(retained, messages);
        }
    })
    .await;
}
