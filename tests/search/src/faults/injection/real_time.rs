//! The faults of links, disks and clocks in a run [on the real kernel](crate::real_time).

use super::Injection;
use crate::faults::Kind;
use crate::plan::time;
use crate::real_time::Site;
use quorate_tests::process::Process;
use quorate_tests::programs;

impl Injection<'_> {
    pub(super) fn impair_in_real_time(&mut self, site: &Site) {
        let (network, id) = (&site.network, self.node as u32 + 1);
        let mut peers = Vec::from_iter(self.others().into_iter().map(|it| it as u32 + 1));
        self.rng.shuffle(&mut peers);
        let (rate, jump_seconds) = (self.rng.u32(1000..8000), self.rng.i64(-86_400..86_400));
        let (text, switch): (&str, &dyn Fn(bool)) = match (self.fault.kind, self.rng.u32(0..3)) {
            (Kind::SlowDisk, _) => return self.delay_syncs(),
            (Kind::Cut, 0) => ("the cable is pulled", &|is_on| network.isolate(id, is_on)),
            (Kind::Cut, 1) => ("a cut from one node", &|is_on| {
                network.deafen(id, peers[0], is_on)
            }),
            (Kind::Cut, _) => ("a cut to and from all nodes", &|is_on| {
                for &peer in &peers {
                    network.deafen(id, peer, is_on);
                    network.deafen(peer, id, is_on);
                }
            }),
            (Kind::Rate, 0) => ("the link loses packets", &|is_on| network.spoil(id, is_on)),
            (Kind::Rate, _) => ("the link is slow", &|is_on| {
                network.limit(id, is_on.then_some(rate))
            }),
            _ => ("the wall clock jumps", &|is_on| {
                if let Some(clock) = site.clocks.lock().get_mut(&self.node) {
                    clock.shift(if is_on { jump_seconds } else { -jump_seconds });
                }
            }),
        };
        self.announce_here(text);
        switch(true);
        self.last();
        switch(false);
    }

    fn delay_syncs(&mut self) {
        let running = || self.world.with(self.node, |it| it.pid());
        let Some(pid) = running() else {
            return self.announce_here("nothing happens, because the node is down");
        };
        let delay = time(&mut self.rng, 20..=1500);
        self.announce_here(&format!("syncs take {delay:?}"));
        let inject = format!("--inject=fdatasync:delay_enter={}", delay.as_micros());
        let mut strace = programs::command("strace");
        strace.args(["--follow-forks", "--trace=fdatasync", &inject]);
        strace.arg(format!("--attach={pid}"));
        let strace = Process::start(&mut strace, &self.world.directory().join("strace.log"));
        self.last();
        let has_ended = !strace.runs();
        drop(strace);
        // The supervision needs a moment to notice the end of a process.
        std::thread::sleep(10 * super::POLL);
        if has_ended && running() == Some(pid) {
            self.world.skip_check("strace cannot attach to a node");
        }
    }
}
