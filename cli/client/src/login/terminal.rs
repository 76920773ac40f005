//! Asks for a password on the terminal without showing it.

use std::{
    fs::File,
    io::{BufReader, IsTerminal, Read, Write, stderr},
};

use anyhow::{Context, bail};
use nix::sys::termios::{LocalFlags, SetArg, Termios, tcgetattr, tcsetattr};

/// Longest password in bytes.
const PASSWORD_BYTES_MAX: usize = 1000;

/// Control characters that the terminal sends in place of signals and editing commands.
const END_OF_TEXT: u8 = 0x03;
const END_OF_INPUT: u8 = 0x04;
const BACKSPACE: u8 = 0x08;
const ERASE_LINE: u8 = 0x15;
const DELETE: u8 = 0x7f;

/// The terminal of this process in a mode without echo. Dropping it restores the former mode.
struct QuietTerminal {
    file: File,
    before: Termios,
}

impl QuietTerminal {
    fn open() -> anyhow::Result<Self> {
        // A script may run in a terminal, too, but nobody would answer there.
        if !stderr().is_terminal() {
            bail!("there is no terminal to ask on");
        }
        let file = File::options().read(true).write(true).open("/dev/tty");
        let file = file.context("there is no terminal to ask on")?;
        let before = tcgetattr(&file).context("read the mode of the terminal")?;
        let mut quiet = before.clone();
        // Without signals, Ctrl-C arrives as a character, and cannot end the process in this mode.
        quiet.local_flags.remove(LocalFlags::ECHO | LocalFlags::ICANON | LocalFlags::ISIG);
        tcsetattr(&file, SetArg::TCSAFLUSH, &quiet).context("turn off the echo of the terminal")?;
        Ok(Self { file, before })
    }
}

impl Drop for QuietTerminal {
    fn drop(&mut self) {
        if let Err(error) = tcsetattr(&self.file, SetArg::TCSAFLUSH, &self.before) {
            tracing::error!("cannot restore the mode of the terminal, run `stty sane`: {error}");
        }
    }
}

/// Prints the question and reads a line. Blocks the thread until the user has answered.
pub fn ask(question: &str) -> anyhow::Result<String> {
    let mut terminal = QuietTerminal::open()?;
    terminal.file.write_all(question.as_bytes()).context("write to the terminal")?;
    let answer = read_line(BufReader::new(&terminal.file).bytes());
    terminal.file.write_all(b"\n").context("write to the terminal")?;
    answer
}

/// Reads a line of single keystrokes.
fn read_line(keys: impl Iterator<Item = std::io::Result<u8>>) -> anyhow::Result<String> {
    let mut line: Vec<u8> = Vec::new();
    for key in keys {
        match key.context("read the terminal")? {
            b'\n' | b'\r' => return String::from_utf8(line).context("the password is not UTF-8"),
            END_OF_TEXT | END_OF_INPUT => bail!("cancelled"),
            ERASE_LINE => line.clear(),
            BACKSPACE | DELETE => {
                // Removes a whole character: its last byte and the continuation bytes before it.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            byte if line.len() < PASSWORD_BYTES_MAX => line.push(byte),
            _ => bail!("the password is longer than {PASSWORD_BYTES_MAX} bytes"),
        }
    }
    bail!("the terminal was closed")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(keys: &[u8]) -> anyhow::Result<String> {
        read_line(keys.iter().map(|key| Ok(*key)))
    }

    #[test]
    fn keystrokes_edit_the_line() {
        assert_eq!(typed("secret\n".as_bytes()).expect("a line"), "secret");
        assert_eq!(typed("wrong\u{15}sü\u{7f}é\u{8}ecret\r".as_bytes()).expect("a line"), "secret");
        assert_eq!(typed("\u{7f}\u{8}\n".as_bytes()).expect("a line"), "");
        for keys in ["abc\u{3}", "\u{4}", "abc"] {
            assert!(typed(keys.as_bytes()).is_err(), "{keys:?}");
        }
    }
}
