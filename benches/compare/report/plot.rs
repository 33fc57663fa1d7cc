//! The chart of the benchmark page. It is drawn from the page's tables, so the two agree even after
//! a run that has rewritten only some sections.

use std::fmt::Write;

use crate::report::page::{SECTIONS, shown_ratio};

const WIDTH: f64 = 900.0;
/// Margins for the labels on the left and the values on the right.
const LEFT: f64 = 440.0;
const RIGHT: f64 = 60.0;
const TOP: f64 = 62.0;
const ROW: f64 = 22.0;
const BAR: f64 = 14.0;
/// The logarithmic scale reaches from `1 / MAX_TIMES` to `MAX_TIMES`. A longer bar ends in a tip.
const MAX_TIMES: f64 = 16.0;
const TIP: f64 = 10.0;
const BETTER: &str = "#1f6feb";
const WORSE: &str = "#cf222e";

/// The lines that are drawn however they turn out, by table and label. Any other line is drawn only
/// if the Go etcd does better.
const HEADLINES: [(&str, &str); 13] = [
    ("100 puts/s, three members", "server CPU, µs/put"),
    ("100 puts/s, three members", "resident memory, MB"),
    ("three members", "puts/s, 100 in flight"),
    ("three members", "server CPU, µs/put, 100 in flight"),
    ("three members", "puts/s, 1 in flight"),
    ("three members", "gets/s, 100 in flight"),
    ("three distant members", "one put at the leader, µs"),
    ("200 MB", "first lists, keys/s"),
    ("200 MB", "later lists, keys/s"),
    ("other loads", "events/s to 1,000 watchers"),
    ("other loads", "Kubernetes API server, writes/s"),
    ("other loads", "leader killed, pause, ms"),
    ("500,000 keys", "defragmentation, pause, ms"),
];

struct Bar {
    label: String,
    /// How many times better ours is. Below 1, ours is worse.
    times: f64,
}

pub(crate) fn draw(page: &str) -> String {
    let bars = bars(page);
    let height = TOP + bars.len() as f64 * ROW + 10.0;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n\
         <text x=\"10\" y=\"24\" font-size=\"16\" font-weight=\"bold\">How many times \
         <tspan fill=\"{WORSE}\">worse</tspan> or <tspan fill=\"{BETTER}\">better</tspan> \
         than the Go etcd</text>\n"
    );
    axis(&mut svg, height);
    for (index, bar) in bars.iter().enumerate() {
        draw_bar(&mut svg, bar, TOP + index as f64 * ROW);
    }
    svg + "</svg>\n"
}

/// The best result comes first.
fn bars(page: &str) -> Vec<Bar> {
    let mut bars = Vec::new();
    for (corner, lines) in SECTIONS.iter().flat_map(|(_, _, tables)| tables.iter()) {
        for (_, figure, label) in *lines {
            let Some(ratio) = shown_ratio(page, corner, label) else { continue };
            let times = if figure.more_is_better() { ratio } else { 1.0 / ratio };
            if times < 1.0 || HEADLINES.contains(&(corner, label)) {
                bars.push(Bar { label: format!("{corner}: {label}"), times });
            }
        }
    }
    bars.sort_by(|one, other| other.times.total_cmp(&one.times));
    bars
}

fn x_of(times: f64) -> f64 {
    let share = (times.log(MAX_TIMES).clamp(-1.0, 1.0) + 1.0) / 2.0;
    LEFT + share * (WIDTH - LEFT - RIGHT)
}

// The results of `writeln!` are ignored below: writing to a `String` cannot fail.

fn axis(svg: &mut String, height: f64) {
    let steps = MAX_TIMES.log2() as i32;
    for step in -steps..=steps {
        let x = x_of(2_f64.powi(step));
        let colour = if step == 0 { "#24292f" } else { "#d0d7de" };
        let _ = writeln!(
            svg,
            "<line x1=\"{x:.1}\" y1=\"{:.1}\" x2=\"{x:.1}\" y2=\"{:.1}\" stroke=\"{colour}\"/>\
             <text x=\"{x:.1}\" y=\"{:.1}\" text-anchor=\"middle\">{}×</text>",
            TOP - 8.0,
            height - 10.0,
            TOP - 14.0,
            1 << step.abs()
        );
    }
}

fn draw_bar(svg: &mut String, bar: &Bar, top: f64) {
    let is_better = bar.times >= 1.0;
    let factor = if is_better { bar.times } else { 1.0 / bar.times };
    let colour = if is_better { BETTER } else { WORSE };
    let start = x_of(1.0);
    let end = x_of(bar.times);
    let tip = if factor > MAX_TIMES { end + TIP.copysign(end - start) } else { end };
    let middle = top + BAR / 2.0;
    let bottom = top + BAR;
    let baseline = bottom - 2.0;
    let decimals = if factor < 10.0 { 2 } else { 0 };
    let _ = writeln!(
        svg,
        "<text x=\"{:.1}\" y=\"{baseline}\" text-anchor=\"end\">{}</text>\
         <polygon points=\"{start:.1},{top} {end:.1},{top} {tip:.1},{middle} {end:.1},{bottom} \
         {start:.1},{bottom}\" fill=\"{colour}\"/>\
         <text x=\"{:.1}\" y=\"{baseline}\" fill=\"{colour}\">{factor:.decimals$}×</text>",
        LEFT - TIP - 6.0,
        bar.label,
        start.max(tip) + 5.0,
    );
}
