//! The plot of [`scaling`](crate::workloads::scaling): the server's CPU per request, by connections and by keys.

use crate::figures::{Figure, Row};
use crate::workloads::big::grouped;
use crate::workloads::scaling::{CONNECTIONS, OPERATIONS, STORED};

/// Width of either panel, and the margin on each of its sides.
const PANEL: f64 = 450.0;
const MARGIN: f64 = 60.0;
/// SVG y coordinates of the highest value and of zero.
const TOP: f64 = 55.0;
const ZERO: f64 = 240.0;
const COLOURS: [&str; OPERATIONS.len()] = ["#1f6feb", "#d29922"];

pub(crate) fn draw(rows: &[&Row]) -> String {
    let highest = rows.iter().map(|row| row.ours(Figure::Cpu)).fold(1.0, f64::max);
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {} 285\" font-family=\"sans-serif\" \
         font-size=\"12\" text-anchor=\"middle\">\n<rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n",
        2.0 * PANEL
    );
    for (left, what) in [(0.0, CONNECTIONS), (PANEL, STORED)] {
        svg += &text(left + PANEL / 2.0, 20.0, &format!("{} by {what}", Figure::Cpu.name()));
        svg += &line(&[(left + MARGIN, ZERO), (left + PANEL - MARGIN, ZERO)], "#d0d7de");
        for ((operation, _), colour) in OPERATIONS.into_iter().zip(COLOURS) {
            let name = format!("{operation} by {what}");
            let curve: Vec<_> = rows.iter().filter(|row| row.subject.name == name).collect();
            let step = (PANEL - 2.0 * MARGIN) / (curve.len().max(2) - 1) as f64;
            let mut points = Vec::new();
            for row in curve {
                let x = left + MARGIN + points.len() as f64 * step;
                let cpu = row.ours(Figure::Cpu);
                let y = ZERO - (ZERO - TOP) * cpu / highest;
                svg += &text(x, y - 8.0, &Figure::Cpu.show(cpu));
                if operation == "put" {
                    svg += &text(x, ZERO + 18.0, &grouped(row.ours(Figure::Size) as u64));
                    svg += &text(x, ZERO + 34.0, &format!("{:.0} MB", row.ours(Figure::Peak)));
                }
                points.push((x, y));
            }
            svg += &line(&points, colour);
            svg.extend(points.first().map(|(x, y)| text(x - MARGIN / 2.0, y + 4.0, operation)));
        }
    }
    svg + "</svg>\n"
}

fn text(x: f64, y: f64, words: &str) -> String {
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\">{words}</text>\n")
}

fn line(points: &[(f64, f64)], colour: &str) -> String {
    let points: Vec<_> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
    let points = points.join(" ");
    format!(
        "<polyline points=\"{points}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2\"/>\n"
    )
}
