//! The program as a child process, whose output is read line by line.

use std::{
    io::{BufRead as _, BufReader},
    process::{Child, Command, Stdio},
    sync::mpsc::{Receiver, channel},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

use crate::peer::until;

/// The program while it runs. It is killed when dropped.
pub(crate) struct Run {
    pub(crate) process: Child,
    lines: Receiver<String>,
    pub(crate) said: String,
}

impl Run {
    pub(crate) fn start(arguments: &str) -> Self {
        let (output, input) = std::io::pipe().unwrap();
        let mut command = Command::new(env!("CARGO_BIN_EXE_meridian"));
        command.args(arguments.split(' ')).stdin(Stdio::piped()).stdout(input.try_clone().unwrap()).stderr(input);
        let (sender, lines) = channel();
        thread::spawn(move || BufReader::new(output).lines().map_while(Result::ok).try_for_each(|it| sender.send(it)));
        Self { process: command.spawn().unwrap(), lines, said: String::new() }
    }

    /// Returns the next line that has this text.
    #[track_caller]
    pub(crate) fn until_it_says(&mut self, text: &str) -> String {
        for _ in 0..100 {
            let Ok(line) = self.lines.recv_timeout(Duration::from_secs(60)) else { break };
            self.said += &format!("{line}\n");
            if line.contains(text) {
                return line;
            }
        }
        panic!("{text:?} is not in:\n{}", self.said);
    }

    #[track_caller]
    pub(crate) fn switch(&mut self) {
        kill_process(Pid::from_child(&self.process), Signal::INT).unwrap();
        self.until_it_says("done: ");
        self.succeeds();
    }

    #[track_caller]
    pub(crate) fn succeeds(&mut self) {
        self.ends_with(0);
    }

    #[track_caller]
    pub(crate) fn fails_with(&mut self, text: &str) {
        self.until_it_says(text);
        self.ends_with(1);
    }

    #[track_caller]
    pub(crate) fn ends_with(&mut self, code: i32) {
        until("the program ends", || self.process.try_wait().unwrap().is_some());
        let rest: Vec<_> = self.lines.try_iter().collect();
        assert_eq!(self.process.wait().unwrap().code(), Some(code), "{}{rest:?}", self.said);
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
