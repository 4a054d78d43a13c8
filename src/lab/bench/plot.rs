//! Draws line plots as SVG that takes its colours from the surrounding page.

use std::ops::Range;

use plotters::coord::ranged1d::{DefaultFormatting, KeyPointHint, Ranged};
use plotters::coord::types::RangedCoordf64;
use plotters::prelude::*;

/// The size in pixels, which the page scales to its own width.
const SIZE: (u32, u32) = (760, 340);
/// The width of the names beside a plot.
const LEGEND: u32 = 120;
/// Roughly how many ticks an axis has.
const TICKS: f64 = 6.0;
/// Distinguishable on light and dark backgrounds, and with colour blindness.
const COLOURS: [RGBColor; 5] = [
    RGBColor(0x3b, 0x82, 0xf6),
    RGBColor(0xf5, 0x9e, 0x0b),
    RGBColor(0x10, 0xb9, 0x81),
    RGBColor(0xec, 0x48, 0x99),
    RGBColor(0x8b, 0x5c, 0xf6),
];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Scale {
    Linear,
    /// Equal distances are equal factors.
    Log,
}

/// What the numbers of an axis count.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Unit {
    One,
    Microseconds,
}

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Axis {
    pub label: &'static str,
    pub scale: Scale,
    pub unit: Unit,
}

impl Axis {
    /// A number with its unit, in a short form.
    pub(crate) fn text(&self, value: f64) -> String {
        match self.unit {
            Unit::One => short(value),
            Unit::Microseconds if value >= 1e6 => format!("{} s", short(value / 1e6)),
            Unit::Microseconds if value >= 1e3 => format!("{} ms", short(value / 1e3)),
            Unit::Microseconds => format!("{} µs", short(value)),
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
    fn place(self, value: f64) -> f64 {
        match self {
            Scale::Linear => value,
            Scale::Log => value.max(1e-3).log10(),
        }
    }

    fn value(self, place: f64) -> f64 {
        match self {
            Scale::Linear => place,
            Scale::Log => 10_f64.powf(place),
        }
    }

    /// The range from just below the smallest to just above the greatest value. A linear axis
    /// begins at zero.
    fn range(self, values: impl Iterator<Item = f64>) -> Range<f64> {
        let (mut least, mut most) = (f64::MAX, f64::MIN);
        values
            .map(|value| self.place(value))
            .for_each(|place| (least, most) = (least.min(place), most.max(place)));
        match self {
            _ if least > most => 0.0..1.0,
            Scale::Linear => least.min(0.0)..if most > 0.0 { most * 1.05 } else { 1.0 },
            Scale::Log => {
                // Sums of fractions lie a little beside the power of ten that they stand for.
                let least = (least + 1e-6).floor();
                least..(most - 1e-6).ceil().max(least + 1.0)
            }
        }
    }

    /// The places of round numbers in a range.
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
                all.filter(|place| *place <= range.end).collect()
            }
        }
    }
}

/// The places of an axis, with ticks at round numbers.
struct Ticked {
    range: Range<f64>,
    ticks: Vec<f64>,
}

impl Ticked {
    fn new(scale: Scale, values: impl Iterator<Item = f64>) -> Ticked {
        let range = scale.range(values);
        Ticked { ticks: scale.ticks(&range), range }
    }
}

impl Ranged for Ticked {
    type FormatOption = DefaultFormatting;
    type ValueType = f64;

    fn map(&self, value: &f64, limit: (i32, i32)) -> i32 {
        RangedCoordf64::from(self.range.clone()).map(value, limit)
    }

    fn key_points<Hint: KeyPointHint>(&self, _: Hint) -> Vec<f64> {
        self.ticks.clone()
    }

    fn range(&self) -> Range<f64> {
        self.range.clone()
    }
}

/// A short form of a number for the labels of an axis.
pub(crate) fn short(value: f64) -> String {
    let (value, unit) = match value.abs() {
        v if v >= 1e6 => (value / 1e6, "M"),
        v if v >= 1e3 => (value / 1e3, "k"),
        _ => (value, ""),
    };
    let digits = if value == value.round() || value.abs() >= 100.0 {
        0
    } else if value.abs() >= 10.0 {
        1
    } else {
        2
    };
    let text = format!("{value:.digits$}");
    let text = if digits > 0 { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{unit}")
}

/// # Errors
///
/// The plotting library fails.
pub(crate) fn svg(plot: &Plot) -> Result<String, String> {
    let mut text = String::new();
    draw(plot, &mut text).map_err(|e| format!("{}: {e}", plot.title))?;
    // Black stands for the text colour of the page, which is light on a dark background.
    Ok(text.replace("#000000", "currentColor").replacen("<svg ", "<svg role=\"img\" ", 1))
}

fn draw(plot: &Plot, text: &mut String) -> Result<(), Box<dyn std::error::Error>> {
    let whole = SVGBackend::with_string(text, SIZE).into_drawing_area();
    let (area, beside) = match plot.series.len() > 1 {
        true => whole.split_horizontally(SIZE.0 - LEGEND),
        false => whole.split_horizontally(SIZE.0),
    };
    let points = || plot.series.iter().flat_map(|series| &series.points);
    let x_axis = Ticked::new(plot.x.scale, points().map(|(x, _)| *x));
    let y_axis = Ticked::new(plot.y.scale, points().map(|(_, y)| *y));
    let mut chart = ChartBuilder::on(&area)
        .margin(12)
        .x_label_area_size(42)
        .y_label_area_size(64)
        .build_cartesian_2d(x_axis, y_axis)?;
    let font = ("system-ui, sans-serif", 13).into_font();
    chart
        .configure_mesh()
        .light_line_style(TRANSPARENT)
        .bold_line_style(BLACK.mix(0.12))
        .axis_style(BLACK.mix(0.5))
        .label_style(font.clone())
        .axis_desc_style(font.clone())
        .x_desc(plot.x.label)
        .y_desc(plot.y.label)
        .x_label_formatter(&|place| plot.x.text(plot.x.scale.value(*place)))
        .y_label_formatter(&|place| plot.y.text(plot.y.scale.value(*place)))
        .draw()?;
    for (n, (series, colour)) in plot.series.iter().zip(COLOURS.iter().cycle()).enumerate() {
        let place = |(x, y): &(f64, f64)| (plot.x.scale.place(*x), plot.y.scale.place(*y));
        let line: Vec<(f64, f64)> = series.points.iter().map(place).collect();
        let style = colour.stroke_width(2);
        chart.draw_series(LineSeries::new(line.iter().copied(), style))?;
        if plot.series.len() > 1 {
            let y = 24 + 20 * n as i32;
            beside.draw(&PathElement::new([(0, y), (18, y)], style))?;
            beside.draw(&Text::new(series.name.as_str(), (24, y - 7), font.clone()))?;
        }
        if line.len() <= 40 {
            chart.draw_series(line.iter().map(|point| Circle::new(*point, 3, colour.filled())))?;
        }
    }
    whole.present()?;
    Ok(())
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
        let values =
            |range| Scale::Log.ticks(&range).into_iter().map(|place| Scale::Log.value(place).round());
        assert_eq!(values(1.0..5.0).collect::<Vec<_>>(), [1e1, 1e2, 1e3, 1e4, 1e5]);
        assert_eq!(values(2.0..3.0).collect::<Vec<_>>(), [100.0, 200.0, 500.0, 1000.0]);
        let latency = Axis { label: "", scale: Scale::Log, unit: Unit::Microseconds };
        assert_eq!([200.0, 2000.0, 1e7].map(|us| latency.text(us)), ["200 µs", "2 ms", "10 s"]);
    }

    #[test]
    fn a_plot_has_its_axes_lines_and_names_and_no_black() {
        let series = |name: &str, factor| Series {
            name: name.into(),
            points: [1.0, 10.0, 100.0].map(|x| (x, x * factor)).to_vec(),
        };
        let axis = |label, scale| Axis { label, scale, unit: Unit::One };
        let (id, title, note) = ("load", "Latency", String::new());
        let mut plot = Plot {
            id,
            title,
            note,
            x: axis("transfers/s", Scale::Log),
            y: axis("µs", Scale::Linear),
            series: vec![series("p50", 2.0), series("p99", 3.0)],
        };
        let text = svg(&plot).expect("a drawing");
        for part in
            ["<svg role=\"img\"", "transfers/s", "µs", "p50", "p99", "<polyline", "<circle", "currentColor"]
        {
            assert!(text.contains(part), "{part} in {text}");
        }
        assert!(!text.contains("#000000"));
        // A plot without measurements is still valid.
        plot.series.clear();
        assert!(svg(&plot).is_ok());
    }
}
