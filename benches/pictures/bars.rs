//! Draws a table of a Markdown page as a bar chart, so that its figures stand in one place only.

const WIDTH: f64 = 860.0;
const MARGIN: f64 = 20.0;
const ROW: f64 = 30.0;
/// The left end of the bars, and the length of the longest one.
const LEFT: f64 = 410.0;
const LONGEST: f64 = 350.0;

const STYLE: &str = "\
svg{--back:#f6f8fa;--ink:#1f2328;--bar:#3d5afe;font:14px system-ui,'Segoe UI',Helvetica,Arial,sans-serif}
@media(prefers-color-scheme:dark){svg{--back:#0d1117;--ink:#e6edf3;--bar:#8ea2ff}}
text{fill:var(--ink)}.title{font-weight:700}.label{text-anchor:end}
rect{fill:var(--bar)}.back{fill:var(--back)}";

fn cells(line: &str) -> Vec<&str> {
    line.trim_matches('|').split('|').map(str::trim).collect()
}

/// The number with which a cell begins, such as 1,200 or 65 %.
fn number(cell: &str) -> f64 {
    let digits = cell.split(' ').next().unwrap_or_default().replace(',', "");
    digits.parse().unwrap_or_else(|_| panic!("{cell:?} begins with no number"))
}

/// Draws the table whose first column has this head: a bar for each row, as long as the number in
/// the second column.
pub fn draw(page: &str, head: &str) -> String {
    let lines = page.lines().skip_while(|line| !line.starts_with(&format!("| {head} |")));
    let table: Vec<Vec<&str>> = lines.take_while(|line| line.starts_with('|')).map(cells).collect();
    let [heads, _, rows @ ..] = &table[..] else { panic!("no table begins with {head:?}") };
    let largest = rows.iter().map(|row| number(row[1])).fold(0.0, f64::max);
    let height = 2.0 * MARGIN + ROW * (rows.len() + 1) as f64;
    let top = MARGIN + 18.0;
    let bar = |(place, row): (u32, &Vec<&str>)| {
        let y = top + ROW * f64::from(place);
        let length = (LONGEST * number(row[1]) / largest).round();
        format!(
            "<text class=\"label\" x=\"{}\" y=\"{y}\">{}</text>\
             <rect x=\"{LEFT}\" y=\"{}\" width=\"{length}\" height=\"20\" rx=\"3\"/>\
             <text x=\"{}\" y=\"{y}\">{}</text>\n",
            LEFT - 10.0,
            row[0],
            y - 15.0,
            LEFT + length + 8.0,
            row[1]
        )
    };
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" width=\"{WIDTH}\">\n\
         <style>{STYLE}</style>\n\
         <rect class=\"back\" width=\"{WIDTH}\" height=\"{height}\" rx=\"10\"/>\n\
         <text class=\"title\" x=\"{LEFT}\" y=\"{top}\">{}</text>\n{}</svg>\n",
        heads[1],
        (1..).zip(rows).map(bar).collect::<String>()
    )
}
