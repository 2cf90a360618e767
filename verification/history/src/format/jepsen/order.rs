//! The orders of events that a file suggests: that of its lines, of its indices and of its times.

use super::events::Event;
use crate::format::datum::Datum;
use crate::format::{Order, ParseError, expected};

/// The time or the index of an event.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stamp {
    /// The integer part and the bits of the fraction. The bits of positive floats are ordered as their values are.
    Number(i128, u64),
    /// A date with a time, which sorts as text.
    Text(String),
}

impl Stamp {
    pub(super) fn new(datum: Datum) -> Option<Self> {
        match datum {
            Datum::Int(number) => Some(Stamp::Number(number, 0)),
            Datum::Text(text) => Some(match text.parse::<f64>() {
                Ok(it) => Stamp::Number(it.floor() as i128, (it - it.floor()).to_bits()),
                Err(_) => Stamp::Text(text),
            }),
            _ => None,
        }
    }

    /// Finds a time such as `2026-01-31 10:00:00,123` in the text before an event's value.
    pub(super) fn of_log_line(text: &str) -> Option<Self> {
        const PATTERN: &[u8] = b"0000-00-00 00:00:00";
        let fits = |(byte, pattern): (&u8, &u8)| match pattern {
            b'0' => byte.is_ascii_digit(),
            b' ' => b" T".contains(byte),
            _ => byte == pattern,
        };
        let mut windows = text.as_bytes().windows(PATTERN.len());
        let start = windows.position(|it| it.iter().zip(PATTERN).all(fits))?;
        let fraction = text[start + PATTERN.len()..].bytes();
        let digits = fraction.take_while(|it| it.is_ascii_digit() || b".,".contains(it));
        let end = start + PATTERN.len() + digits.count();
        Some(Stamp::Text(text[start..end].to_owned()))
    }
}

fn stamp(event: &Event, order: Order) -> Option<&Stamp> {
    match order {
        Order::Lines => None,
        Order::Index => event.index.as_ref(),
        Order::Time => event.time.as_ref(),
    }
}

/// Returns the order of lines, and each other order that contradicts it.
pub(super) fn candidates(events: &[Event]) -> Vec<Order> {
    let contradicts = |order| !events.iter().filter_map(|it| stamp(it, order)).is_sorted();
    let all = [Order::Index, Order::Lines, Order::Time].into_iter();
    all.filter(|&order| order == Order::Lines || contradicts(order))
        .collect()
}

/// Returns the events in `order`, each with an even time. Events with equal stamps get the same time.
pub(super) fn sort(events: &[Event], order: Order) -> Result<Vec<(u64, &Event)>, ParseError> {
    let mut sorted: Vec<&Event> = events.iter().collect();
    if order != Order::Lines {
        if let Some(event) = events.iter().find(|it| stamp(it, order).is_none()) {
            let field = match order {
                Order::Index => "an index, by which the events are ordered",
                _ => "a time, by which the events are ordered",
            };
            return Err(expected(event.line, field));
        }
        sorted.sort_by_key(|&it| (stamp(it, order), &it.index, &it.time));
    }
    let (mut time, mut previous) = (0, None);
    let timed = sorted.into_iter().map(|event| {
        let current = stamp(event, order);
        if current.is_none() || current != previous {
            time += 2;
        }
        previous = current;
        (time, event)
    });
    Ok(timed.collect())
}
