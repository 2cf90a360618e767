//! The outputs of a consensus protocol in a transcript.

use super::Register;
use quorate_machine::NodeId;
use quorate_replicated::{Outcome, Output, Refusal, Request, RoleName, Term};

pub(super) fn role(role: RoleName) -> &'static str {
    match role {
        RoleName::Leader => "leader",
        RoleName::Candidate => "candidate",
        RoleName::PreCandidate => "pre-candidate",
        RoleName::Follower => "follower",
    }
}

pub(super) fn output(output: &Output<Register>) -> String {
    match output {
        Output::Opened { nonce, session } => format!("opened {nonce} as {session}"),
        Output::Applied {
            index,
            session,
            sequence,
            command,
            outcome,
        } => {
            let outcome = match outcome {
                Outcome::Applied(value) => format!("applied, {value}"),
                Outcome::Repeated(value) => format!("repeated, {value}"),
                Outcome::Superseded => "superseded".into(),
                Outcome::Expired => "expired".into(),
            };
            format!("{index} {session}#{sequence} {command:?}: {outcome}")
        }
        Output::Answered { id, response } => format!("read {id}: {response}"),
        Output::Confirmed { id } => format!("read {id}: confirmed"),
        Output::Refused { request, refusal } => {
            let request = match request {
                Request::Open { nonce } => format!("open {nonce}"),
                Request::Write { session, sequence } => format!("{session}#{sequence}"),
                Request::Read { id } => format!("read {id}"),
                Request::Snapshot => "snapshot".into(),
                Request::HandOver => "handing over".into(),
                Request::ChangeMembers => "changing members".into(),
            };
            match refusal {
                Refusal::NotLeader { leader: None } => {
                    format!("{request}: refused, no leader known")
                }
                Refusal::NotLeader {
                    leader: Some(leader),
                } => format!("{request}: refused, ask {leader}"),
                Refusal::Busy => format!("{request}: refused, busy"),
                Refusal::QueryPanicked => format!("{request}: refused, the query panicked"),
            }
        }
        Output::Became { term, role, leader } => became(*term, *role, *leader),
        Output::Copied { at, .. } => format!("has copied its state at {at:?}"),
        Output::Saved { at, number } => format!("has saved part {number} of {at:?}"),
        Output::Installed { at, .. } => format!("has the state of {at:?}"),
        Output::Members {
            index,
            members,
            is_committed,
        } => {
            let committed = if *is_committed { ", committed" } else { "" };
            format!("members are {members:?} by {index}{committed}")
        }
        Output::Unreadable { at } => format!("cannot read the state of {at:?}"),
    }
}

fn became(term: Term, role: RoleName, leader: Option<NodeId>) -> String {
    match (role, leader) {
        (RoleName::Leader, _) => format!("leads {term}"),
        (RoleName::Candidate, _) => format!("stands for {term}"),
        (RoleName::PreCandidate, _) => format!("asks whether to stand, in {term}"),
        (RoleName::Follower, Some(leader)) => format!("follows {leader} in {term}"),
        (RoleName::Follower, None) => format!("knows no leader in {term}"),
    }
}
