//! Formats the mutants and the results of a campaign as tables.

use std::time::Duration;

use comfy_table::{ContentArrangement, Table, presets};

use super::campaign::{Control, Row};
use super::table::{Entry, Rules};
use super::trial::TrialResult;

const TABLE_WIDTH: u16 = 150;

/// Returns the mutants, without running them.
pub fn list(entries: &[Entry]) -> String {
    let mut table = new(["mutant", "runs", "must be caught by", "tries"]);
    for entry in entries {
        table.add_row([
            entry.mutant.to_string(),
            entry.schedule.to_string(),
            alternatives(entry.caught_by),
            entry.tries.to_string(),
        ]);
    }
    table.to_string()
}

/// Returns the results of a campaign.
pub fn report(rows: &[Row], control: &Control) -> String {
    let mut table = new(["mutant", "caught by", "after", "runs", "budget", "took", "verdict"]);
    for row in rows {
        let first = row.results.iter().find_map(|result| match result {
            TrialResult::Caught { rule, after, .. } => Some((rule, *after)),
            _ => None,
        });
        let (by, after) = match first {
            Some((rule, after)) => (rule.clone(), time(after)),
            None => (format!("not by {}", alternatives(row.entry.caught_by)), String::new()),
        };
        let budget = format!("{} × {} s", row.entry.tries, row.entry.schedule.seconds);
        let verdict = if row.is_caught() { "caught" } else { "NOT CAUGHT" };
        let runs = format!("{} of {}", row.times_caught(), row.results.len());
        table.add_row([
            row.entry.mutant.to_string(),
            by,
            after,
            runs,
            budget,
            seconds(row.took),
            verdict.to_owned(),
        ]);
    }
    let valid = control.runs - control.failed.len();
    let verdict = if control.failed.is_empty() { "valid" } else { "NOT VALID" };
    let runs = format!("{valid} of {}", control.runs);
    table.add_row(["none", "", "", &runs, "", &seconds(control.took), verdict]);
    let mut text = table.to_string();
    for (schedule, problems) in &control.failed {
        text += &format!("\nwithout a mutant, {schedule}: {}", problems.join("; "));
    }
    text
}

fn new<const N: usize>(header: [&str; N]) -> Table {
    let mut table = Table::new();
    table.load_preset(presets::NOTHING).set_width(TABLE_WIDTH);
    table.set_content_arrangement(ContentArrangement::Dynamic);
    table.set_header(header);
    table
}

fn alternatives(rules: Rules) -> String {
    rules.join(" or ")
}

fn time(after: Option<Duration>) -> String {
    after.map_or_else(|| "at the end".to_owned(), seconds)
}

fn seconds(time: Duration) -> String {
    format!("{:.1} s", time.as_secs_f64())
}
