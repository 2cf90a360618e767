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

/// The title, the unit and the figure of each plot over the number of clients.
const PLOTS: [(&str, &str, Figure); 6] = [
    ("Rate", "commands/s, higher is better", |it| {
        Some(it.commands_per_second)
    }),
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
    let medians = match rounds {
        1 => "One round".to_owned(),
        _ => format!("Medians of {rounds} rounds"),
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=en><meta charset=utf-8><meta name=viewport content='width=device-width'>\n\
         <title>Consensus protocols compared</title><style>{STYLE}</style>\n<h1>Consensus protocols compared</h1>\n\
         <p>{requests} of {value_bytes} bytes on {keys} keys, in a closed loop. Three members and the clients share \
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
    for (title, unit, figure) in PLOTS {
        page += &framed(title, unit, &lines(comparison, figure));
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

/// A vertical axis from zero, with round ticks.
struct Axis {
    step: f64,
    ticks: u32,
}

impl Axis {
    fn covering(values: impl Iterator<Item = f64>) -> Self {
        let most = Some(values.fold(0.0, f64::max))
            .filter(|most| *most > 0.0)
            .unwrap_or(1.0);
        let power = 10_f64.powf((most / 5.0).log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps
            .find(|step| step * 5.0 >= most)
            .unwrap_or(10.0 * power);
        let ticks = (most / step).ceil() as u32;
        Axis { step, ticks }
    }

    fn y(&self, value: f64) -> f64 {
        BOTTOM - (BOTTOM - TOP) * value / (self.step * f64::from(self.ticks))
    }

    fn draw(&self) -> String {
        let digits = (-self.step.log10().floor()).max(0.0) as usize;
        let tick = |number| {
            let value = self.step * f64::from(number);
            let (x, y) = (LEFT - 8.0, self.y(value));
            format!(
                "<line class=grid x1={LEFT} x2={RIGHT} y1={y:.1} y2={y:.1} />\
                 <text x={x} y={y:.1} dy=4 text-anchor=end>{value:.digits$}</text>"
            )
        };
        (0..=self.ticks).map(tick).collect()
    }
}

fn label(x: f64, line: f64, text: impl std::fmt::Display) -> String {
    let y = BOTTOM + 16.0 * line;
    format!("<text x={x:.1} y={y} text-anchor=middle>{text}</text>")
}

/// One line for each protocol, over a logarithmic axis of clients.
fn lines(comparison: &Comparison, figure: Figure) -> String {
    let levels = || {
        comparison
            .protocols
            .iter()
            .flat_map(|series| &series.levels)
    };
    let axis = Axis::covering(levels().filter_map(figure));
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
    let mut svg = axis.draw() + &label(LEFT.midpoint(RIGHT), 2.0, "clients");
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
            assert!(
                (axis.step / step - 1.0).abs() < 1e-9,
                "{most}: {}",
                axis.step
            );
            assert_eq!(axis.ticks, ticks, "{most}");
            assert!((TOP..=BOTTOM).contains(&axis.y(most)));
        }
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
