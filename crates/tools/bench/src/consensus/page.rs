//! A comparison of protocols as one HTML page, with plots in inline SVG and no scripts.

use std::fmt::Write;

use super::figures::{COLUMNS, Comparison, Figures};

/// The plot area within a picture of 400 by 250 units.
const LEFT: f64 = 56.0;
const RIGHT: f64 = 380.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = 208.0;

/// The colours are Okabe and Ito's, which colour-blind readers can tell apart. Dashes keep coinciding lines visible.
const STYLE: &str = "
:root { color-scheme: light dark; font: 15px/1.45 system-ui, sans-serif }
body { max-width: 80rem; margin: 2rem auto; padding: 0 1rem }
h1 { font-size: 1.5rem; margin-bottom: .25rem }
main { display: grid; grid-template-columns: repeat(auto-fill, minmax(min(22rem, 100%), 1fr)); gap: 1.5rem }
figure { margin: 0 } figcaption { font-weight: 600 } small { font-weight: 400; opacity: .7 }
text { font-size: 11px; fill: currentColor } .grid { stroke: currentColor; opacity: .15 }
polyline { fill: none; stroke: var(--colour); stroke-width: 2; stroke-dasharray: var(--dashes) }
circle { fill: var(--colour) } rect { fill: var(--colour); opacity: .3 }
.raft { --colour: #0072b2 } .multi-paxos { --colour: #d55e00; --dashes: 7 3 }
.zab { --colour: #009e73; --dashes: 2 3 } .etcd { --colour: #888; --dashes: 10 3 2 3 }
.legend span { margin-right: 1.5rem; white-space: nowrap } .legend svg { width: 32px; height: 10px }
.table { overflow-x: auto; margin-top: 2rem } table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .2rem .8rem; text-align: right; border-bottom: 1px solid #8883 } tr > :first-child { text-align: left }
";

type Figure = fn(&Figures) -> Option<f64>;

/// The title, the unit and the figure of each plot in which lower is better.
const COSTS: [(&str, &str, Figure); 5] = [
    ("Median latency", "ms", |it| Some(it.p50_ms)),
    ("99th percentile of latency", "ms", |it| Some(it.p99_ms)),
    ("CPU of all members", "µs per command", |it| {
        it.cpu_us_per_command
    }),
    ("Messages between members", "per command", |it| {
        it.messages_per_command
    }),
    ("Disk syncs of all members", "per command", |it| {
        it.syncs_per_command
    }),
];

/// The whole page. All text in it is the program's own, so none needs escaping.
pub(super) fn render(comparison: &Comparison) -> String {
    let Comparison {
        rounds,
        keys,
        value_bytes,
        cores,
        ..
    } = comparison;
    let requests = if comparison.requests.gets {
        "Linearizable gets"
    } else {
        "Puts"
    };
    let load = match comparison.requests.max_pause_ms {
        Some(longest) => format!("with random pauses of up to {longest} ms"),
        None => "in a closed loop".to_owned(),
    };
    let medians = match rounds {
        1 => "One round".to_owned(),
        _ => format!("Medians of {rounds} rounds"),
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\n\
         <title>Consensus protocols compared</title><style>{STYLE}</style>\n<h1>Consensus protocols compared</h1>\n\
         <p>{requests} of {value_bytes} bytes on {keys} keys, {load}. Three members and the clients share \
         {cores} cores. {medians}.</p>\n<p class=legend>"
    );
    for series in &comparison.protocols {
        let name = series.protocol;
        let _ = write!(
            page,
            "<span><svg class={name}><polyline points='0,5 32,5'/></svg> {name}</span>"
        );
    }
    page += "</p>\n<main>\n";
    let rate = lines(comparison, |it| Some(it.commands_per_second), false);
    page += &framed("Rate", "commands/s, higher is better", &rate);
    for (title, unit, figure) in COSTS {
        page += &framed(title, unit, &lines(comparison, figure, true));
    }
    if let Some(outages) = outages(comparison) {
        page += &framed(
            "Time without service",
            "ms after the leader is killed",
            &outages,
        );
    }
    page += "</main>\n<div class=table><table>\n<tr>";
    page.extend(COLUMNS.map(|name| format!("<th>{name}")));
    for row in comparison.rows() {
        page += "\n<tr>";
        page.extend(row.map(|cell| format!("<td>{cell}")));
    }
    page + "\n</table></div>\n</html>\n"
}

fn framed(title: &str, unit: &str, picture: &str) -> String {
    format!(
        "<figure><figcaption>{title} <small>{unit}</small></figcaption>\
         <svg viewBox='0 0 400 250' role=img aria-label='{title}'>{picture}</svg></figure>\n"
    )
}

/// A vertical axis with round ticks, in ascending order.
struct Axis {
    ticks: Vec<f64>,
    is_logarithmic: bool,
}

impl Axis {
    /// A linear axis from zero.
    fn covering(values: impl Iterator<Item = f64>) -> Self {
        let most = Some(values.fold(0.0, f64::max))
            .filter(|most| *most > 0.0)
            .unwrap_or(1.0);
        let power = 10_f64.powf((most / 5.0).log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps
            .find(|step| step * 5.0 >= most)
            .unwrap_or(10.0 * power);
        let numbers = 0..=(most / step).ceil() as u32;
        Axis {
            ticks: numbers.map(|number| step * f64::from(number)).collect(),
            is_logarithmic: false,
        }
    }

    /// A logarithmic axis if the values span more than a factor of ten. Batching divides the costs of a command by up to
    /// a hundred, and a linear axis would hide the differences between protocols at many clients.
    fn fitting(values: &[f64]) -> Self {
        let least = values.iter().copied().fold(f64::MAX, f64::min);
        let most = values.iter().copied().fold(0.0, f64::max);
        if least <= 0.0 || most / least <= 10.0 {
            return Self::covering(values.iter().copied());
        }
        let powers = least.log10().floor() as i32..=most.log10().ceil() as i32;
        Axis {
            ticks: powers.map(|power| 10_f64.powi(power)).collect(),
            is_logarithmic: true,
        }
    }

    fn y(&self, value: f64) -> f64 {
        let scaled = |value: f64| match self.is_logarithmic {
            true => value.ln(),
            false => value,
        };
        let [low, high] = [self.ticks[0], self.ticks[self.ticks.len() - 1]].map(scaled);
        BOTTOM - (BOTTOM - TOP) * (scaled(value) - low) / (high - low)
    }

    fn draw(&self) -> String {
        let tick = |value: &f64| {
            let (x, y) = (LEFT - 8.0, self.y(*value));
            // Rounding turns 0.6000000000000001 into 0.6.
            let value = (value * 1e9).round() / 1e9;
            format!(
                "<line class=grid x1={LEFT} x2={RIGHT} y1={y:.1} y2={y:.1} />\
                 <text x={x} y={y:.1} dy=4 text-anchor=end>{value}</text>"
            )
        };
        self.ticks.iter().map(tick).collect()
    }
}

fn label(x: f64, line: f64, text: impl std::fmt::Display) -> String {
    let y = BOTTOM + 16.0 * line;
    format!("<text x={x:.1} y={y} text-anchor=middle>{text}</text>")
}

/// One line for each protocol, over a logarithmic axis of clients.
fn lines(comparison: &Comparison, figure: Figure, is_cost: bool) -> String {
    let levels = || {
        comparison
            .protocols
            .iter()
            .flat_map(|series| &series.levels)
    };
    let values: Vec<f64> = levels().filter_map(figure).collect();
    let axis = match is_cost {
        true => Axis::fitting(&values),
        false => Axis::covering(values.into_iter()),
    };
    let mut counts: Vec<u16> = levels().map(|level| level.clients).collect();
    counts.sort_unstable();
    counts.dedup();
    let [least, most] =
        [counts.first(), counts.last()].map(|count| f64::from(*count.unwrap_or(&1)).ln());
    let x = |clients: u16| match counts.len() {
        1 => LEFT.midpoint(RIGHT),
        _ => {
            LEFT + 12.0 + (RIGHT - LEFT - 24.0) * (f64::from(clients).ln() - least) / (most - least)
        }
    };
    let caption = match axis.is_logarithmic {
        true => "clients (both axes are logarithmic)",
        false => "clients",
    };
    let mut svg = axis.draw() + &label(LEFT.midpoint(RIGHT), 2.0, caption);
    svg.extend(counts.iter().map(|count| label(x(*count), 1.0, count)));
    for series in &comparison.protocols {
        let name = series.protocol;
        let values = series
            .levels
            .iter()
            .filter_map(|level| Some((level.clients, figure(level)?)));
        let mut values: Vec<_> = values.collect();
        values.sort_by_key(|(clients, _)| *clients);
        let (mut points, mut marks) = (String::new(), String::new());
        for (clients, value) in values {
            let (x, y) = (x(clients), axis.y(value));
            let _ = write!(points, "{x:.1},{y:.1} ");
            let _ = write!(
                marks,
                "<circle cx={x:.1} cy={y:.1} r=3.5><title>{name}, {clients} clients: {value:.3}</title></circle>"
            );
        }
        let _ = write!(
            svg,
            "<g class={name}><polyline points='{points}'/>{marks}</g>"
        );
    }
    svg
}

/// A bar for each protocol's median, and a dot for each kill. `None` if no leader was killed.
fn outages(comparison: &Comparison) -> Option<String> {
    let killed = comparison
        .protocols
        .iter()
        .filter_map(|series| Some((series, series.median_outage_ms?)));
    let killed: Vec<_> = killed.collect();
    let axis = Axis::covering(
        killed
            .iter()
            .flat_map(|(series, _)| series.outages_ms.iter().copied()),
    );
    let mut svg =
        axis.draw() + &label(LEFT.midpoint(RIGHT), 2.0, "bar: median; dots: single kills");
    for (number, (series, median)) in killed.iter().enumerate() {
        let name = series.protocol;
        let x = LEFT + (RIGHT - LEFT) * (number as f64 + 0.5) / killed.len() as f64;
        let (left, top) = (x - 28.0, axis.y(*median));
        let height = BOTTOM - top;
        let _ = write!(
            svg,
            "<g class={name}><rect x={left:.1} y={top:.1} width=56 height={height:.1} />"
        );
        for outage in &series.outages_ms {
            let y = axis.y(*outage);
            let _ = write!(
                svg,
                "<circle cx={x:.1} cy={y:.1} r=3.5><title>{outage:.0} ms</title></circle>"
            );
        }
        svg += "</g>";
        svg += &label(x, 1.0, name);
    }
    (!killed.is_empty()).then_some(svg)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::consensus::figures::tests::example;

    #[test]
    fn an_axis_covers_its_values_with_few_round_ticks() {
        for (most, step, ticks) in [
            (0.0, 0.2, 5),
            (0.037, 0.01, 4),
            (4.0, 1.0, 4),
            (51_000.0, 20_000.0, 3),
        ] {
            let axis = Axis::covering([most].into_iter());
            assert!((axis.ticks[1] / step - 1.0).abs() < 1e-9, "{most}");
            assert_eq!(axis.ticks.len(), ticks + 1, "{most}");
            assert!((TOP..=BOTTOM).contains(&axis.y(most)));
        }
    }

    #[test]
    fn an_axis_is_logarithmic_only_for_positive_values_far_apart() {
        let axis = Axis::fitting(&[4.8, 0.06]);
        assert_eq!((axis.y(0.01).round(), axis.y(10.0).round()), (BOTTOM, TOP));
        assert!(axis.draw().contains(">0.1<"));
        for values in [&[][..], &[3.0], &[1.0, 9.0], &[0.0, 500.0]] {
            assert!(!Axis::fitting(values).is_logarithmic, "{values:?}");
        }
    }

    #[test]
    fn the_page_says_whether_the_clients_paused() {
        let mut comparison = example();
        assert!(render(&comparison).contains("in a closed loop."));
        comparison.requests.max_pause_ms = Some(40);
        assert!(render(&comparison).contains("with random pauses of up to 40 ms."));
    }

    #[test]
    fn only_measured_figures_are_plotted() {
        let page = render(&example());
        assert_eq!(page.matches("<figure>").count(), 7);
        // Rate and two latencies for both; messages only for Raft.
        assert_eq!(page.matches("<title>etcd, 64 clients").count(), 3);
        assert_eq!(page.matches("<title>raft, 64 clients").count(), 4);
        assert!(!page.contains("NaN") && !page.contains("inf"));
    }
}
