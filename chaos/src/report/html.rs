//! The elements and formats that the sections of the page share.

use maud::{DOCTYPE, Html, html};

/// The complete page.
pub(super) fn page(title: &str, body: Html) -> Html {
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (title) }
                style { (Html::from_already_escaped_const(include_str!("style.css"))) }
            }
            body { main { (body) } }
        }
    }
}

/// A collapsible element.
pub(super) fn details(summary: &str, is_open: bool, content: Html) -> Html {
    html! { details open[is_open] { summary { (summary) } (content) } }
}

/// A table of rows, each with whether it is marked as failing. Cells that start with a digit are
/// right-aligned.
pub(super) fn table<const N: usize>(
    columns: [&str; N],
    rows: impl Iterator<Item = (bool, [String; N])>,
) -> Html {
    let is_number = |cell: &str| cell.starts_with(|first: char| first.is_ascii_digit());
    html! {
        div.scroll {
            table {
                thead { tr { @for column in columns { th { (column) } } } }
                tbody {
                    @for (is_failing, cells) in rows {
                        tr class=[is_failing.then_some("failing")] {
                            @for cell in cells {
                                td class=[is_number(&cell).then_some("number")] { (cell) }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// A coordinate, rounded to what can be seen.
pub(super) fn px(value: f64) -> f64 {
    (value * 10.0).round() / 10.0
}

/// A vertical line of a grid at `x`, and its label at `label_y`.
pub(super) fn grid_line(x: f64, (top, bottom): (f64, f64), label: &str, label_y: f64) -> Html {
    html! {
        line.grid x1=(px(x)) y1=(top) x2=(px(x)) y2=(bottom) {}
        text.axis x=(px(x)) y=(label_y) text-anchor="middle" { (label) }
    }
}

/// Formats a number with thin spaces between groups of three digits.
pub(super) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            out.push('\u{2009}');
        }
        out.push(digit);
    }
    out
}

/// Formats a simulated duration with a suitable unit.
pub(super) fn duration(us: u64) -> String {
    match us {
        0..1_000 => "under 1 ms".to_owned(),
        1_000..1_000_000 => format!("{} ms", us / 1_000),
        1_000_000..60_000_000 => format!("{}.{:02} s", us / 1_000_000, us / 10_000 % 100),
        60_000_000..7_200_000_000 => format!("{} min", us / 60_000_000),
        _ => format!("{}.{} h", us / 3_600_000_000, us / 360_000_000 % 10),
    }
}

/// A number with its noun, in the plural unless the number is 1.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{} {noun}s", grouped(number)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_times_are_readable() {
        assert_eq!(grouped(1), "1");
        assert_eq!(grouped(1_234_567), "1\u{2009}234\u{2009}567");
        assert_eq!(duration(420_000), "420 ms");
        assert_eq!(duration(1_450_000), "1.45 s");
        assert_eq!(duration(65_000_000), "1 min");
        assert_eq!(duration(9_000_000_000), "2.5 h");
    }
}
