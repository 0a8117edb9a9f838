//! The output of operator commands, for a person or for a program.
//!
//! A person sees the plan, is asked for confirmation, and then sees a progress bar, or an occasional line if there is
//! no terminal. A program (`--json`) reads one JSON object per line: `{"plan":…}`, any number of `{"progress":…}`, and
//! `{"result":…}` at the end. Errors go to standard error in either case, and the exit code tells them apart.

use std::{
    io::{self, IsTerminal, Write},
    time::Instant,
};

use anyhow::bail;
use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};

use super::limits;
use crate::{
    UsageError,
    terminal::{Line, Screen, Style, ask, grouped},
};

/// Options of all commands that change something.
#[derive(Debug, Args)]
pub(crate) struct ChangeArgs {
    /// Go ahead without asking
    #[arg(long, short = 'y')]
    yes: bool,

    /// Show the plan and change nothing
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,

    /// Print the plan, the progress and the result as JSON, one object per line
    #[arg(long)]
    json: bool,
}

impl ChangeArgs {
    /// Returns the output that these options ask for, on standard output.
    pub(crate) fn output(&self) -> Output {
        Output::new(self.json)
    }

    /// Returns whether the operator has agreed to the plan, or can be asked.
    pub(crate) fn consent(&self) -> Consent {
        match self {
            Self { yes: true, .. } => Consent::Given,
            Self { dry_run: true, .. } => Consent::DryRun,
            _ if io::stdin().is_terminal() => Consent::Asked,
            _ => Consent::NoTerminal,
        }
    }
}

/// Whether to carry out a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consent {
    /// Yes: `--yes` was given.
    Given,
    /// No: `--dry-run` only shows the plan.
    DryRun,
    /// A person is asked.
    Asked,
    /// There is no terminal on which to ask.
    NoTerminal,
}

/// The plan of a change.
#[derive(Debug)]
pub(crate) struct Plan {
    /// For a person.
    pub(crate) lines: Vec<Line>,
    /// For a program.
    pub(crate) json: Value,
}

/// Where the output of a command goes.
pub(crate) enum Output {
    /// For a person.
    Person {
        /// Standard output, which may be a terminal.
        screen: Screen,
        /// When the last line of progress was printed.
        told: Option<Instant>,
    },
    /// For a program.
    Program {
        /// Where the lines go.
        sink: Box<dyn Write + Send>,
        /// The last progress that was printed.
        last: Option<Value>,
    },
}

/// The width of a progress bar, in characters.
const BAR: usize = 32;

impl Output {
    /// Creates output on standard output, as JSON or for a person.
    pub(crate) fn new(json: bool) -> Self {
        if json { Self::program(Box::new(io::stdout())) } else { Self::Person { screen: Screen::detect(), told: None } }
    }

    /// Creates JSON output that goes to `sink`.
    pub(crate) fn program(sink: Box<dyn Write + Send>) -> Self {
        Self::Program { sink, last: None }
    }

    /// Shows a plan, and returns whether to carry it out.
    ///
    /// # Errors
    /// [`UsageError`] if there is no terminal on which to ask; another error if the answer is no.
    pub(crate) fn agree(&mut self, plan: &Plan, consent: Consent) -> anyhow::Result<bool> {
        match self {
            Self::Person { screen, .. } => screen.say(&plan.lines)?,
            Self::Program { sink, .. } => line(sink, &json!({ "plan": plan.json }))?,
        }
        match consent {
            Consent::Given => Ok(true),
            Consent::DryRun => Ok(false),
            Consent::NoTerminal => {
                Err(UsageError::new("there is no terminal to ask at: give --yes to go ahead").into())
            }
            Consent::Asked => match ask()? {
                true => Ok(true),
                false => bail!("nothing was changed"),
            },
        }
    }

    /// Shows progress: `done` of `of`.
    ///
    /// # Errors
    /// Those of standard output.
    pub(crate) fn progress(&mut self, what: &str, done: usize, of: usize) -> io::Result<()> {
        match self {
            Self::Person { screen, .. } if screen.has_room_for(1) => screen.draw(&[bar(what, done, of)]),
            Self::Person { screen, told } => {
                if done < of && told.is_some_and(|told| told.elapsed() < limits::LINE_EVERY) {
                    return Ok(());
                }
                *told = Some(Instant::now());
                screen.say(&[Line::default().with(Style::Plain, format!("{what}: {done} of {of}"))])
            }
            Self::Program { sink, last } => {
                let progress = json!({ "progress": { "what": what, "done": done, "of": of } });
                if last.as_ref() == Some(&progress) {
                    return Ok(());
                }
                line(sink, last.insert(progress))
            }
        }
    }

    /// Shows the final result.
    ///
    /// # Errors
    /// Those of standard output.
    pub(crate) fn result(&mut self, text: &str, json: impl Serialize) -> io::Result<()> {
        self.table(&[Line::default().with(Style::Good, text)], &json!({ "result": json }))
    }

    /// Shows lines to a person, or JSON to a program.
    ///
    /// # Errors
    /// Those of standard output.
    pub(crate) fn table(&mut self, lines: &[Line], json: &Value) -> io::Result<()> {
        match self {
            Self::Person { screen, .. } => screen.say(lines),
            Self::Program { sink, .. } => line(sink, json),
        }
    }
}

fn line(sink: &mut dyn Write, json: &Value) -> io::Result<()> {
    writeln!(sink, "{json}")?;
    sink.flush()
}

fn bar(what: &str, done: usize, of: usize) -> Line {
    let filled = (BAR * done.min(of)).checked_div(of).unwrap_or(BAR);
    let count = format!("  {} of {}", grouped(done as u64), grouped(of as u64));
    let line = Line::default().with(Style::Plain, format!("{what} "));
    let line = line.with(Style::Good, "█".repeat(filled)).with(Style::Dim, "░".repeat(BAR - filled));
    line.with(Style::Plain, count)
}

#[cfg(test)]
mod tests {
    use super::{Consent, Output, Plan, bar};
    use crate::{UsageError, cluster::tests::Sink};

    #[test]
    fn a_bar_fills_from_the_left() {
        let texts = [(0, 8), (4, 8), (9, 8), (0, 0)].map(|(done, of)| bar("moving", done, of).print(80, false));
        let filled: Vec<_> = texts.iter().map(|text| text.matches('█').count()).collect();
        assert_eq!(filled, [0, 16, 32, 32]);
        assert!(texts.iter().all(|text| text.chars().filter(|c| "█░".contains(*c)).count() == 32));
    }

    #[test]
    fn a_program_reads_each_progress_once() {
        let sink = Sink::default();
        let mut output = Output::program(Box::new(sink.clone()));
        for done in [0, 0, 1, 1, 2] {
            output.progress("moving", done, 2).unwrap();
        }
        output.result("done", serde_json::json!({ "epoch": 3 })).unwrap();
        let lines = sink.lines();
        let done: Vec<_> = lines.iter().filter_map(|line| line["progress"]["done"].as_u64()).collect();
        assert_eq!((done, lines.last().unwrap()["result"]["epoch"].as_u64()), (vec![0, 1, 2], Some(3)));
    }

    #[test]
    fn without_consent_nothing_is_carried_out() {
        let sink = Sink::default();
        let mut output = Output::program(Box::new(sink.clone()));
        let plan = Plan { lines: Vec::new(), json: serde_json::json!({ "moves": 1 }) };
        assert!(output.agree(&plan, Consent::Given).unwrap());
        assert!(!output.agree(&plan, Consent::DryRun).unwrap());
        assert!(output.agree(&plan, Consent::NoTerminal).unwrap_err().is::<UsageError>());
        // The plan is shown in every case.
        assert!(sink.lines().len() == 3 && sink.lines().iter().all(|line| line["plan"]["moves"] == 1));
    }
}
