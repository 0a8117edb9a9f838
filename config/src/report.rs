//! A report of all problems of a configuration, with their positions and corrections.
//!
//! Every function of this crate that reads a configuration returns a [`Report`] as its error. It shows each problem as
//! compilers do, with file, line, column and the line itself, since its reader is editing that file. If a flag or the
//! environment caused the problem, the report names that source instead. A report never contains a secret.

use std::{
    collections::BTreeMap,
    fmt,
    io::{self, IsTerminal, Write},
    ops::Range,
};

use annotate_snippets::{AnnotationKind, Level, Renderer, Snippet};

use crate::{document::Document, limits, redact};

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    message: String,
    label: Option<String>,
    help: Option<String>,
    place: Source,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Source {
    Nowhere,
    Path(String),
    Span(Range<usize>),
}

impl Problem {
    /// Creates a problem. The message says what is wrong, as a sentence without a full stop.
    pub fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), label: None, help: None, place: Source::Nowhere }
    }

    /// Sets the dotted path of the faulty key, such as `peer.0.id`.
    #[must_use]
    pub fn at(self, path: impl Into<String>) -> Self {
        Self { place: Source::Path(path.into()), ..self }
    }

    /// Sets the text next to the arrow.
    #[must_use]
    pub fn label(self, label: impl Into<String>) -> Self {
        Self { label: Some(label.into()), ..self }
    }

    /// Sets the suggested correction.
    #[must_use]
    pub fn help(self, help: impl Into<String>) -> Self {
        Self { help: Some(help.into()), ..self }
    }

    pub(crate) fn at_span(self, span: Range<usize>) -> Self {
        Self { place: Source::Span(span), ..self }
    }

    /// Returns the message, in one line.
    pub fn message(&self) -> &str {
        &self.message
    }
}

/// The problems found so far.
#[derive(Debug, Default)]
pub struct Problems {
    list: Vec<Problem>,
    /// The source of each value that the file did not set, by path.
    sources: BTreeMap<String, String>,
}

impl Problems {
    /// Adds a problem.
    pub fn add(&mut self, problem: Problem) {
        self.list.push(problem);
    }

    /// Adds `problem` unless `holds`.
    pub fn require(&mut self, holds: bool, problem: impl FnOnce() -> Problem) {
        if !holds {
            self.add(problem());
        }
    }

    /// Returns whether the maximum number of problems is reached.
    pub(crate) fn is_full(&self) -> bool {
        self.list.len() >= limits::PROBLEMS
    }

    /// Returns whether there are no problems so far.
    pub fn is_empty(&self) -> bool {
        self.list.is_empty()
    }

    /// Records the source of a value at `path` that does not come from the file.
    pub(crate) fn record_source(&mut self, path: &str, by: impl Into<String>) {
        self.sources.insert(path.to_owned(), by.into());
    }

    /// Returns the source of the value at `path`, or of the list that contains it, if that is not the file.
    fn setter(&self, path: &str) -> Option<&str> {
        let within = |whole: &str| path == whole || path.strip_prefix(whole).is_some_and(|rest| rest.starts_with('.'));
        self.sources.iter().find(|(whole, _)| within(whole)).map(|(_, by)| by.as_str())
    }

    /// Returns a report on `text` as the error, or `Ok` if there are no problems.
    pub(crate) fn into_report(self, file: &str, text: &str, document: Option<&Document<'_>>) -> Result<(), Report> {
        if self.list.is_empty() {
            return Ok(());
        }
        let mut findings: Vec<_> = self
            .list
            .iter()
            .map(|problem| {
                let (span, setter) = match &problem.place {
                    Source::Nowhere => (None, None),
                    Source::Span(span) => (Some(span.clone()), None),
                    Source::Path(path) => match self.setter(path) {
                        Some(setter) => (None, Some(setter.to_owned())),
                        None => (document.and_then(|document| document.locate(path)), None),
                    },
                };
                Finding { problem: problem.clone(), span, setter }
            })
            .collect();
        findings.sort_by_key(|finding| finding.span.as_ref().map(|span| (span.start, span.end)));
        Err(Report { file: file.to_owned(), text: redact::mask(text).into_owned(), findings })
    }
}

/// A problem with its resolved position.
#[derive(Clone, Debug)]
struct Finding {
    problem: Problem,
    span: Option<Range<usize>>,
    setter: Option<String>,
}

/// All problems of one configuration.
///
/// `Display` gives plain text; [`eprint`](Self::eprint) adds colours on a terminal.
#[derive(Clone, Debug)]
pub struct Report {
    file: String,
    /// The text of the file, secrets masked.
    text: String,
    findings: Vec<Finding>,
}

impl Report {
    /// Creates a report of one problem that concerns a file as a whole.
    pub(crate) fn of_file(file: &str, problem: Problem) -> Self {
        let finding = Finding { problem, span: None, setter: None };
        Self { file: file.to_owned(), text: String::new(), findings: vec![finding] }
    }

    /// Returns the name of the file, as the caller gave it.
    pub fn file(&self) -> &str {
        &self.file
    }

    /// Returns the problems, in the order of the file.
    pub fn problems(&self) -> impl ExactSizeIterator<Item = &Problem> {
        self.findings.iter().map(|finding| &finding.problem)
    }

    /// Returns the report as text, with or without ANSI colours.
    pub fn render(&self, colour: bool) -> String {
        let renderer = if colour { Renderer::styled() } else { Renderer::plain() };
        let mut parts: Vec<_> =
            self.findings.iter().take(limits::PROBLEMS).map(|finding| self.render_one(finding, &renderer)).collect();
        if self.findings.len() > 1 {
            parts.push(format!("{} problems in {}", self.findings.len(), self.file));
        }
        parts.join("\n\n")
    }

    /// Prints the report to standard error, in colour if that is a terminal and `NO_COLOR` is not set.
    ///
    /// # Errors
    /// Those of writing to standard error.
    pub fn eprint(&self) -> io::Result<()> {
        let mut stderr = io::stderr().lock();
        let colour = stderr.is_terminal() && std::env::var_os("NO_COLOR").is_none();
        writeln!(stderr, "{}", self.render(colour))
    }

    fn render_one(&self, finding: &Finding, renderer: &Renderer) -> String {
        let Problem { message, label, help, .. } = &finding.problem;
        let title = Level::ERROR.primary_title(message);
        let mut group = match &finding.span {
            Some(span) => {
                let arrow = AnnotationKind::Primary.span(span.clone()).label(label.as_deref());
                title.element(Snippet::source(&self.text).path(&self.file).annotation(arrow))
            }
            None => {
                let origin = match &finding.setter {
                    Some(setter) => format!("set by {setter}"),
                    None => format!("in {}", self.file),
                };
                let note = label.as_deref().map_or(origin.clone(), |label| format!("{origin}: {label}"));
                title.element(Level::NOTE.message(note))
            }
        };
        if let Some(help) = help {
            group = group.element(Level::HELP.message(help));
        }
        renderer.render(&[group])
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.render(false))
    }
}

impl std::error::Error for Report {}
