//! The diagram as an SVG image, and the report as a web page.

use super::{Arrow, Bar, Layout, full_label, omission};
use crate::violation::REDUCED;
use crate::{Outcome, Violation};

/// Sizes in pixels. The character width is that of a monospace font of 13 pixels.
const CHARACTER_WIDTH: f64 = 8.0;
const ROW_HEIGHT: f64 = 64.0;
const BAR_HEIGHT: f64 = 26.0;
const LEGEND_HEIGHT: f64 = 36.0;
const WIDTH_MIN: f64 = 520.0;

const SVG_STYLE: &str = "\
text{font:13px monospace;fill:#1c2330;dominant-baseline:central}.label{text-anchor:middle}\
.row{stroke:#dde1e8}.ok{fill:#dcebff;stroke:#4a7fd0}.failed{fill:#eee;stroke:#888}\
.unknown{fill:#fff3d6;stroke:#c98f12;stroke-dasharray:4 3}\
.read{fill:none;stroke:#2d8659;stroke-width:1.5;stroke-dasharray:5 3;marker-end:url(#read)}\
.cycle{fill:none;stroke:#d0342c;stroke-width:2;marker-end:url(#cycle)}";

const PAGE_STYLE: &str = "\
body{font:15px/1.5 system-ui,sans-serif;color:#1c2330;background:#fff;margin:2em}h1{font-size:1.3em}\
figure{margin:1em 0;overflow-x:auto}td{padding:.15em 1.2em .15em 0;vertical-align:top}\
td:nth-child(-n+2){font-family:monospace;overflow-wrap:anywhere}td:first-child,td:last-child{white-space:nowrap}\
td:last-child{color:#5a6475}p{margin:.3em 0}table{margin-bottom:1em}";

fn escape(text: &str) -> String {
    let text = text
        .replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;");
    // XML forbids these two code points. Control characters are already escaped as in JSON.
    text.replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}")
}

pub(crate) fn html(violation: &Violation) -> String {
    let title = escape(&violation.headline());
    let operations = violation.shown.iter().enumerate();
    let rows = operations.map(|(index, operation)| {
        let (steps, location) = (
            escape(&operation.to_string()),
            escape(&violation.location(index, operation)),
        );
        let recorded = violation
            .reduced_from(index)
            .map(|it| escape(&it.to_string()));
        let recorded = recorded.map_or_else(String::new, |it| format!("<br/>recorded as: {it}"));
        format!(
            "<tr><td>{}</td><td>{steps}{recorded}</td><td>{location}</td></tr>\n",
            violation.number(index)
        )
    });
    let reasons = violation
        .reasons()
        .iter()
        .map(|reason| format!("<p>{}</p>\n", escape(reason)));
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"/><title>{title}</title>\
         <style>{PAGE_STYLE}</style></head>\n<body><h1>{title}</h1>\n<figure>{}</figure>\n<table>\n{}</table>\n{}</body></html>\n",
        svg(violation),
        String::from_iter(rows),
        String::from_iter(reasons),
    )
}

pub(crate) fn svg(violation: &Violation) -> String {
    let Some(layout) = Layout::new(violation, full_label) else {
        let body = format!("<text x=\"8\" y=\"18\">{}</text>", omission());
        return image(violation, WIDTH_MIN, LEGEND_HEIGHT, &body);
    };
    let margin = layout
        .rows
        .iter()
        .map(|it| it.chars().count())
        .max()
        .unwrap_or(0)
        + 3;
    let x = |column: usize| (margin + column) as f64 * CHARACTER_WIDTH;
    let y = |row: usize| (row as f64 + 0.6) * ROW_HEIGHT;
    let (width, bottom) = (
        WIDTH_MIN.max(x(layout.width + 1)),
        y(layout.rows.len()) - ROW_HEIGHT / 3.0,
    );
    let mut body = String::new();
    for (row, name) in layout.rows.iter().enumerate() {
        let (y, left, name) = (y(row), x(0) - CHARACTER_WIDTH, escape(name));
        body += &format!(
            "<text x=\"8\" y=\"{y:.0}\">{name}</text><path class=\"row\" d=\"M{left} {y:.0}H{width}\"/>\n"
        );
    }
    let centre = |bar: &Bar| ((x(bar.left) + x(bar.right)) / 2.0, y(bar.row));
    for arrow in &violation.arrows {
        body += &curve(
            arrow,
            centre(&layout.bars[arrow.from]),
            centre(&layout.bars[arrow.to]),
        );
    }
    for (bar, operation) in layout.bars.iter().zip(&violation.shown) {
        let class = match bar.outcome {
            Outcome::Ok => "ok",
            Outcome::Failed => "failed",
            Outcome::Unknown => "unknown",
        };
        let ((middle, y), left) = (centre(bar), x(bar.left));
        body += &format!(
            "<g><title>{}</title><rect class=\"{class}\" x=\"{left}\" y=\"{:.0}\" width=\"{}\" height=\"{BAR_HEIGHT}\" rx=\"4\"/>\
             <text class=\"label\" x=\"{middle}\" y=\"{y:.0}\">{}</text></g>\n",
            escape(&operation.to_string()),
            y - BAR_HEIGHT / 2.0,
            x(bar.right) - left,
            escape(&bar.label),
        );
    }
    let legend = [
        (false, "read", "is read by"),
        (true, "cycle", "must precede"),
    ]
    .into_iter();
    let used = legend.filter(|entry| violation.arrows.iter().any(|it| it.is_in_cycle == entry.0));
    for (index, (_, class, meaning)) in used.enumerate() {
        let (x, y) = (8 + 160 * index, bottom + LEGEND_HEIGHT / 2.0);
        body += &format!(
            "<path class=\"{class}\" d=\"M{x} {y:.0}h32\"/><text x=\"{}\" y=\"{y:.0}\">{meaning}</text>\n",
            x + 42
        );
    }
    let mut height = bottom + LEGEND_HEIGHT;
    if violation.has_reduced_operations() {
        body += &format!(
            "<text x=\"8\" y=\"{:.0}\">{REDUCED}</text>\n",
            height + LEGEND_HEIGHT / 2.0
        );
        height += LEGEND_HEIGHT;
    }
    image(violation, width, height, &body)
}

/// Connects two bars, given by their centres. Arrows in opposite directions, or of different kinds, do not overlap.
fn curve(arrow: &Arrow, from: (f64, f64), to: (f64, f64)) -> String {
    let (class, spread) = if arrow.is_in_cycle {
        ("cycle", 14.0)
    } else {
        ("read", 30.0)
    };
    // The side of each bar at which the arrow is attached: -1 is the top, and 1 the bottom.
    let (leaves, enters, shift) = if from.1 == to.1 {
        let side = if from.0 < to.0 { -1.0 } else { 1.0 };
        (side, side, 0.0)
    } else {
        let side = (to.1 - from.1).signum();
        (side, -side, side * spread)
    };
    let edge = BAR_HEIGHT / 2.0 + 1.0;
    let (x1, y1, x2, y2) = (
        from.0 + shift,
        from.1 + leaves * edge,
        to.0 + shift,
        to.1 + enters * edge,
    );
    let bend = if arrow.is_in_cycle { 24.0 } else { 16.0 };
    let (c1, c2) = (y1 + leaves * bend, y2 + enters * bend);
    format!(
        "<path class=\"{class}\" d=\"M{x1:.0} {y1:.0}C{x1:.0} {c1:.0} {x2:.0} {c2:.0} {x2:.0} {y2:.0}\"/>\n"
    )
}

fn image(violation: &Violation, width: f64, height: f64, body: &str) -> String {
    let marker = |id, colour| {
        format!(
            "<marker id=\"{id}\" viewBox=\"0 0 10 10\" refX=\"8\" refY=\"5\" markerWidth=\"10\" markerHeight=\"10\" \
             markerUnits=\"userSpaceOnUse\" orient=\"auto\"><path d=\"M0 0L10 5L0 10z\" fill=\"{colour}\"/></marker>"
        )
    };
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{width:.0}\" height=\"{height:.0}\" role=\"img\">\
         <title>{}</title><style>{SVG_STYLE}</style><defs>{}{}</defs><rect width=\"100%\" height=\"100%\" fill=\"#fff\"/>\n{body}</svg>\n",
        escape(&violation.headline()),
        marker("read", "#2d8659"),
        marker("cycle", "#d0342c"),
    )
}
