//! Draws line plots as SVG that takes its colours from the surrounding page.

use std::ops::Range;

use crate::trace::page::escaped;

/// The size in pixels, which the page scales to its own width.
const WIDTH: f64 = 760.0;
const HEIGHT: f64 = 340.0;
/// The edges of the area with the lines. The labels of the axes are to its left and below it.
const LEFT: f64 = 76.0;
const RIGHT: f64 = WIDTH - 24.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = HEIGHT - 54.0;
/// The width that the legend takes from that area, if a plot has several lines.
const LEGEND: f64 = 120.0;
/// Roughly how many ticks an axis has.
const TICKS: f64 = 6.0;
/// The strokes of the axes and of the grid.
const AXES: &str = r#"stroke="currentColor" opacity="0.5""#;
const GRID: &str = r#"stroke="currentColor" opacity="0.12""#;
/// Lines with more points have no dots.
const MAX_DOTS: usize = 40;
/// Distinguishable on light and dark backgrounds, and with colour blindness.
const COLOURS: [&str; 5] = ["#3b82f6", "#f59e0b", "#10b981", "#ec4899", "#8b5cf6"];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scale {
    Linear,
    /// Equal distances are equal factors.
    Log,
}

/// The unit of an axis.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum AxisUnit {
    One,
    Microseconds,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Axis {
    pub label: &'static str,
    pub scale: Scale,
    pub unit: AxisUnit,
}

impl Axis {
    /// A number with its unit, in a short form.
    pub(crate) fn text(&self, value: f64) -> String {
        match self.unit {
            AxisUnit::One => short(value),
            AxisUnit::Microseconds if value >= 1e6 => format!("{} s", short(value / 1e6)),
            AxisUnit::Microseconds if value >= 1e3 => format!("{} ms", short(value / 1e3)),
            AxisUnit::Microseconds => format!("{} µs", short(value)),
        }
    }
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Series {
    pub name: String,
    pub points: Vec<(f64, f64)>,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Plot {
    /// The anchor in the page.
    pub id: &'static str,
    pub title: &'static str,
    /// Explains what the plot shows and how it was measured.
    pub note: String,
    pub x: Axis,
    pub y: Axis,
    pub series: Vec<Series>,
}

impl Scale {
    /// Maps a value to a number that grows evenly along the axis: the value itself, or its
    /// logarithm.
    fn coordinate(self, value: f64) -> f64 {
        match self {
            Scale::Linear => value,
            Scale::Log => value.max(1e-3).log10(),
        }
    }

    fn value(self, coordinate: f64) -> f64 {
        match self {
            Scale::Linear => coordinate,
            Scale::Log => 10_f64.powf(coordinate),
        }
    }

    /// Returns a range of [coordinates](Scale::coordinate) that covers `values`. A linear axis
    /// includes zero, and a logarithmic one begins and ends at powers of ten.
    fn range(self, values: impl Iterator<Item = f64>) -> Range<f64> {
        let coordinates = values.map(|value| self.coordinate(value));
        let (least, most) = coordinates
            .fold((f64::MAX, f64::MIN), |(a, b), coordinate| (a.min(coordinate), b.max(coordinate)));
        match self {
            _ if least > most => 0.0..1.0,
            Scale::Linear => least.min(0.0)..if most > 0.0 { most * 1.05 } else { 1.0 },
            Scale::Log => {
                // Rounding errors can put a value slightly above or below an exact power of ten.
                let least = (least + 1e-6).floor();
                least..(most - 1e-6).ceil().max(least + 1.0)
            }
        }
    }

    /// Returns the coordinates of round numbers in `range`.
    fn ticks(self, range: &Range<f64>) -> Vec<f64> {
        let span = range.end - range.start;
        match self {
            Scale::Linear => {
                let rough = span / TICKS;
                let power = 10_f64.powf(rough.log10().floor());
                let steps = [1.0, 2.0, 5.0, 10.0].map(|factor| factor * power);
                let step = steps.into_iter().find(|step| *step >= rough).unwrap_or(rough);
                let first = (range.start / step).ceil() as i64;
                let last = (range.end / step).floor() as i64;
                (first..=last).map(|n| n as f64 * step).collect()
            }
            Scale::Log => {
                let factors: &[f64] = if span > 2.0 { &[1.0] } else { &[1.0, 2.0, 5.0] };
                let powers = range.start as i32..=range.end as i32;
                let all = powers.flat_map(|power| factors.iter().map(move |f| f64::from(power) + f.log10()));
                all.filter(|coordinate| *coordinate <= range.end).collect()
            }
        }
    }
}

/// Maps the values of an axis to pixels.
struct Ruler<'a> {
    axis: &'a Axis,
    coordinates: Range<f64>,
    pixels: Range<f64>,
}

impl Ruler<'_> {
    fn pixel(&self, value: f64) -> f64 {
        let Ruler { axis, coordinates, pixels } = self;
        let share =
            (axis.scale.coordinate(value) - coordinates.start) / (coordinates.end - coordinates.start);
        (pixels.start + share * (pixels.end - pixels.start)).round()
    }

    /// The pixel and the label of each tick.
    fn ticks(&self) -> impl Iterator<Item = (f64, String)> {
        let values = self
            .axis
            .scale
            .ticks(&self.coordinates)
            .into_iter()
            .map(|coordinate| self.axis.scale.value(coordinate));
        values.map(|value| (self.pixel(value), self.axis.text(value)))
    }
}

/// A short form of a number for the labels of an axis.
pub(crate) fn short(value: f64) -> String {
    let (value, unit) = match value.abs() {
        v if v >= 1e6 => (value / 1e6, "M"),
        v if v >= 1e3 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let digits = match value.abs() {
        100.0.. => 0,
        10.0.. => 1,
        _ => 2,
    };
    let text = format!("{value:.digits$}");
    let text = if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{unit}")
}

/// Draws a plot. Its text and its grid have the colour of the page's text.
pub(crate) fn svg(plot: &Plot) -> String {
    let has_legend = plot.series.len() > 1;
    let right = if has_legend { RIGHT - LEGEND } else { RIGHT };
    let points = || plot.series.iter().flat_map(|series| &series.points);
    let x =
        Ruler { axis: &plot.x, coordinates: plot.x.scale.range(points().map(|p| p.0)), pixels: LEFT..right };
    let y =
        Ruler { axis: &plot.y, coordinates: plot.y.scale.range(points().map(|p| p.1)), pixels: BOTTOM..TOP };
    let mut svg =
        format!(r#"<svg role="img" viewBox="0 0 {WIDTH} {HEIGHT}" font-size="13" fill="currentColor">"#);
    svg += &path(format!("M{LEFT} {TOP}V{BOTTOM}H{right}"), AXES);
    for (at, label) in x.ticks() {
        svg += &path(format!("M{at} {TOP}V{BOTTOM}"), GRID);
        svg += &text(at, BOTTOM + 16.0, "middle", &label);
    }
    for (at, label) in y.ticks() {
        svg += &path(format!("M{LEFT} {at}H{right}"), GRID);
        svg += &text(LEFT - 8.0, at, "end", &label);
    }
    svg += &text((LEFT + right) / 2.0, HEIGHT - 14.0, "middle", plot.x.label);
    let upright = text(-(TOP + BOTTOM) / 2.0, 10.0, "middle", plot.y.label);
    svg += &format!(r#"<g transform="rotate(-90)">{upright}</g>"#);
    for (n, (series, colour)) in plot.series.iter().zip(COLOURS.iter().cycle()).enumerate() {
        let stroke = format!(r#"stroke="{colour}" stroke-width="2""#);
        let pixels = series.points.iter().map(|point| (x.pixel(point.0), y.pixel(point.1)));
        let line: String = pixels.clone().map(|(x, y)| format!("{x},{y} ")).collect();
        svg += &format!(r#"<polyline points="{line}" fill="none" {stroke}/>"#);
        let dots = pixels.filter(|_| series.points.len() <= MAX_DOTS);
        svg.extend(dots.map(|(x, y)| format!(r#"<circle cx="{x}" cy="{y}" r="3" fill="{colour}"/>"#)));
        if has_legend {
            let at = 24.0 + 20.0 * n as f64;
            svg += &path(format!("M{} {at}h18", right + 16.0), &stroke);
            svg += &text(right + 40.0, at, "start", &series.name);
        }
    }
    svg + "</svg>"
}

fn path(steps: String, stroke: &str) -> String {
    format!(r#"<path d="{steps}" fill="none" {stroke}/>"#)
}

fn text(x: f64, y: f64, anchor: &str, text: &str) -> String {
    format!(r#"<text x="{x}" y="{y}" dy="0.35em" text-anchor="{anchor}">{}</text>"#, escaped(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_beside_an_axis_are_short() {
        let values = [0.0, 0.25, 1.0, 12.34, 999.0, 1000.0, 2_500_000.0, 1234.0];
        assert_eq!(values.map(short), ["0", "0.25", "1", "12.3", "999", "1k", "2.5M", "1.23k"]);
    }

    #[test]
    fn ticks_stand_at_round_numbers() {
        assert_eq!(Scale::Linear.ticks(&(0.0..1_234_567.0)), [0.0, 5e5, 1e6]);
        assert_eq!(Scale::Linear.ticks(&(0.0..1.05)), [0.0, 0.2, 0.4, 0.6000000000000001, 0.8, 1.0]);
        let values = |range| {
            Scale::Log.ticks(&range).into_iter().map(|coordinate| Scale::Log.value(coordinate).round())
        };
        assert_eq!(values(1.0..5.0).collect::<Vec<_>>(), [1e1, 1e2, 1e3, 1e4, 1e5]);
        assert_eq!(values(2.0..3.0).collect::<Vec<_>>(), [100.0, 200.0, 500.0, 1000.0]);
        let latency = Axis { label: "", scale: Scale::Log, unit: AxisUnit::Microseconds };
        assert_eq!([200.0, 2000.0, 1e7].map(|us| latency.text(us)), ["200 µs", "2 ms", "10 s"]);
    }

    #[test]
    fn a_plot_has_its_axes_lines_and_names() {
        let series = |name: &str, factor| Series {
            name: name.into(),
            points: [1.0, 10.0, 100.0].map(|x| (x, x * factor)).to_vec(),
        };
        let axis = |label, scale| Axis { label, scale, unit: AxisUnit::One };
        let id = "load";
        let title = "Latency";
        let note = String::new();
        let mut plot = Plot {
            id,
            title,
            note,
            x: axis("transfers/s", Scale::Log),
            y: axis("µs", Scale::Linear),
            series: vec![series("p50", 2.0), series("p99", 3.0)],
        };
        let text = svg(&plot);
        for part in
            ["<svg role=\"img\"", "transfers/s", "µs", "p50", "p99", "<polyline", "<circle", "currentColor"]
        {
            assert!(text.contains(part), "{part} in {text}");
        }
        // The last point of p99 is at the right end of its axis, and a twentieth below the top.
        assert!(text.contains(r#"<circle cx="616" cy="25""#), "{text}");
        // A plot without measurements is still valid.
        plot.series.clear();
        assert!(!svg(&plot).contains("NaN"));
    }
}
