//! The configurations of each scope.

use crate::events::Situation::{
    CrashBeforeInstall, Cut, EntriesDropped, FollowerRead, ImageAhead, Imported, RetryFromImage,
    Skipped,
};
use crate::limits::Op::{Read, Write};
use crate::limits::{Initial, Limits};
use crate::liveness::Goal;
use crate::member::Flaw;
use crate::model::Model;
use crate::properties::{EQUAL, LINEARIZABLE, MARKER, STEADY};
use quorate_model::{KnownBadDesign, Scope};

const EMPTY: Initial = Initial::EMPTY;

/// A group of one, which has few states although everything can happen to its store.
fn alone() -> Limits {
    Limits {
        scripts: vec![vec![Write(1)]],
        cuts: 1,
        crashes: 1,
        elections: 2,
        unsynced: 2,
        is_store_slow: true,
        reaches: vec![Skipped, Cut],
        ..Limits::of(&[EMPTY])
    }
}

/// A leader with a marker, and a follower that lacks it. The third member has the entries, but never runs.
fn behind(follower: Initial) -> Limits {
    Limits {
        absent: 1,
        fetches: 1,
        reaches: vec![Imported],
        ..Limits::of(&[Initial::CUT, follower, Initial::LOGGED])
    }
}

/// Two members of three, without history.
fn pair() -> Limits {
    Limits {
        absent: 1,
        ..Limits::of(&[EMPTY; 3])
    }
}

fn reads() -> Limits {
    Limits {
        scripts: vec![vec![Write(1), Read], vec![Write(2)]],
        reaches: vec![FollowerRead],
        ..pair()
    }
}

fn full_backlog() -> Limits {
    let mut limits = Limits {
        scripts: vec![vec![Write(1), Write(2), Write(3)]],
        reaches: vec![EntriesDropped],
        ..pair()
    };
    limits.applier.backlog_bytes = 1;
    limits
}

/// The leader applies a command while a follower fetches from it and from the other follower.
fn two_sources() -> Limits {
    Limits {
        scripts: vec![vec![Write(1)], vec![Write(2)]],
        fetches: 2,
        reaches: vec![Imported, ImageAhead],
        ..Limits::of(&[Initial::CUT, Initial::CUT, EMPTY])
    }
}

/// The rounds of the reads let a follower learn the same commit index before and after its restart.
fn restart_and_cut() -> Limits {
    Limits {
        scripts: vec![vec![Write(1), Read, Read]],
        cuts: 1,
        crashes: 1,
        reaches: vec![Skipped, Cut],
        ..pair()
    }
}

/// The second write carries the commit index of the retry to the follower.
fn image_and_crash() -> Limits {
    Limits {
        scripts: vec![vec![Write(1), Write(2)]],
        retries: 1,
        crashes: 1,
        reaches: vec![CrashBeforeInstall, RetryFromImage],
        ..behind(EMPTY)
    }
}

/// A whole run from empty disks: the leader cuts its log while a follower is behind.
fn three_members() -> Limits {
    Limits {
        scripts: vec![vec![Write(1)]],
        cuts: 1,
        fetches: 1,
        reaches: vec![Cut, Imported],
        ..Limits::of(&[EMPTY; 3])
    }
}

fn two_leaders() -> Limits {
    Limits {
        candidates: 2,
        elections: 2,
        fetches: 1,
        reaches: vec![Imported],
        ..Limits::of(&[Initial::CUT, Initial::LOGGED, EMPTY])
    }
}

fn lost_disk() -> Limits {
    Limits {
        scripts: vec![vec![Write(1), Write(2), Read]],
        lost_disks: 1,
        cuts: 1,
        fetches: 1,
        reaches: vec![Imported],
        ..Limits::of(&[Initial::CUT; 2])
    }
}

fn quick() -> Vec<(&'static str, Limits)> {
    let three_writes = Limits {
        scripts: vec![vec![Write(1), Write(2)], vec![Write(3)]],
        retries: 1,
        unsynced: 2,
        is_store_slow: true,
        ..Limits::of(&[EMPTY])
    };
    let restored = Limits {
        scripts: vec![vec![Write(1), Write(2)]],
        ..behind(Initial::RESTORED)
    };
    vec![
        ("one member cuts its log", alone()),
        ("one member, three writes and a retry", three_writes),
        ("an image, a retry and a crash", image_and_crash()),
        ("a read at either member", reads()),
        ("a full backlog", full_backlog()),
        ("a restored member", restored),
    ]
}

fn ci() -> Vec<(&'static str, Limits)> {
    let two_writes = Limits {
        scripts: vec![vec![Write(1)], vec![Write(2)]],
        ..alone()
    };
    let mut by_length = Limits {
        scripts: vec![vec![Write(1), Write(2), Write(3)]],
        cuts: 0,
        ..alone()
    };
    by_length.applier.log_bytes = 100;
    let follower_cuts = Limits {
        scripts: vec![vec![Write(1)], vec![Write(2)]],
        cuts: 1,
        unsynced: 2,
        reaches: vec![Cut],
        ..pair()
    };
    let two_readers = Limits {
        scripts: vec![vec![Write(1), Read], vec![Write(2), Read]],
        ..reads()
    };
    let lost_store = Limits {
        scripts: vec![vec![Write(1), Write(2), Write(3)]],
        crashes: 1,
        lost_stores: 1,
        ..behind(Initial::CUT)
    };
    let damaged_store = Limits {
        scripts: vec![vec![Write(1), Write(2), Write(3)]],
        discards: 1,
        ..behind(Initial::CUT)
    };
    let discard_and_crash = Limits {
        duplications: 1,
        crashes: 1,
        ..damaged_store.clone()
    };
    let discard_and_loss = Limits {
        lost_disks: 1,
        ..damaged_store.clone()
    };
    let new_member = Limits {
        fetches: 2,
        forgotten_offers: 1,
        reaches: vec![Imported],
        ..Limits::of(&[Initial::CUT, Initial::LOGGED, Initial::JOINED])
    };
    let every_fault = Limits {
        scripts: vec![vec![Write(1), Write(2), Read]],
        duplications: 1,
        crashes: 1,
        forgotten_offers: 1,
        is_store_slow: true,
        ..behind(EMPTY)
    };
    vec![
        ("one member cuts its log between two writes", two_writes),
        ("one member cuts its log by length", by_length),
        ("either member cuts its log", follower_cuts),
        ("a restart and a cut", restart_and_cut()),
        ("two clients write and read", two_readers),
        ("a lost store", lost_store),
        ("a damaged store", damaged_store),
        ("a discard, a duplicate and a crash", discard_and_crash),
        ("a discard and a lost disk", discard_and_loss),
        ("a lost disk", lost_disk()),
        ("a member without notes", new_member),
        ("an image, a duplicate and a crash", every_fault),
        ("two sources", two_sources()),
        ("three members from the start", three_members()),
        ("two leaders", two_leaders()),
    ]
}

fn deep() -> Vec<(&'static str, Limits)> {
    let alone = Limits {
        scripts: vec![vec![Write(1), Read], vec![Write(2)]],
        retries: 1,
        cuts: 2,
        crashes: 2,
        elections: 3,
        ..alone()
    };
    let with_a_crash = |limits| Limits {
        crashes: 1,
        ..limits
    };
    vec![
        ("one member, two cuts and two crashes", alone),
        ("three members and a crash", with_a_crash(three_members())),
        ("two sources and a crash", with_a_crash(two_sources())),
        ("two leaders and a crash", with_a_crash(two_leaders())),
        ("a lost disk and a crash", with_a_crash(lost_disk())),
    ]
}

/// The configurations of the safety search.
pub fn scope(scope: Scope) -> Vec<Model> {
    let all = match scope {
        Scope::Quick => quick(),
        Scope::Ci => quick().into_iter().chain(ci()).collect(),
        Scope::Deep => deep(),
    };
    let all = all.into_iter();
    Vec::from_iter(all.map(|(name, limits)| Model::new(name, limits, None)))
}

/// Mistakes in the shell or in the application's store, each with the property that must find it.
pub fn flawed_scope(scope: Scope) -> Vec<KnownBadDesign<Model>> {
    let design = |name, flaw, breaks, limits| {
        let flaw = Some(flaw);
        let protocol = Model::new(name, Limits { flaw, ..limits }, None);
        KnownBadDesign { protocol, breaks }
    };
    let quick = [
        design(
            "flaw: an import is not durable",
            Flaw::ImportWithoutSync,
            MARKER,
            behind(EMPTY),
        ),
        design(
            "flaw: the index has a transaction of its own",
            Flaw::IndexWrittenApart,
            EQUAL,
            alone(),
        ),
        design(
            "flaw: the answers have a transaction of their own",
            Flaw::AnswersWrittenApart,
            STEADY,
            alone(),
        ),
        design(
            "flaw: a read does not wait for the store",
            Flaw::ReadWithoutWaiting,
            LINEARIZABLE,
            reads(),
        ),
    ];
    let ci = [
        design(
            "flaw: a start does not sync the store",
            Flaw::StartWithoutSync,
            MARKER,
            restart_and_cut(),
        ),
        design(
            "flaw: parts of two images are mixed",
            Flaw::PartsWithoutId,
            EQUAL,
            two_sources(),
        ),
    ];
    match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => Vec::new(),
    }
}

/// The configurations of the liveness search.
pub fn liveness_scope(scope: Scope) -> Vec<Model> {
    let live = |name, goal, limits| {
        let limits = Limits {
            heartbeats: true,
            in_flight: 8,
            unsynced: 3,
            reaches: Vec::new(),
            ..limits
        };
        Model::new(name, limits, Some(goal))
    };
    let restored = Limits {
        crashes: 1,
        candidates: 0,
        elections: 0,
        ..Limits::of(&[Initial::CUT, Initial::CUT, Initial::RESTORED])
    };
    let one_source = Limits {
        flaw: Some(Flaw::OneSource),
        ..restored.clone()
    };
    let cut = Limits {
        crashes: 0,
        ..alone()
    };
    let quick = [
        live("a restored member", Goal::Image, restored),
        live(
            "flaw: a member asks only one source",
            Goal::Image,
            one_source,
        ),
        live("a cut", Goal::Cut, cut),
    ];
    let follower = Limits {
        crashes: 1,
        candidates: 2,
        elections: 4,
        ..Limits::of(&[Initial::CUT, Initial::CUT, EMPTY])
    };
    let ci = [
        live("a full backlog", Goal::Applied, full_backlog()),
        live("a follower behind the marker", Goal::Image, follower),
    ];
    match scope {
        Scope::Quick => quick.into(),
        Scope::Ci => quick.into_iter().chain(ci).collect(),
        Scope::Deep => Vec::new(),
    }
}
