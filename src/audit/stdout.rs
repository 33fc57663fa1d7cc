//! The audit log on standard output, for a container whose runtime collects it.

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::{FileTypeExt, MetadataExt};

use super::chain::Tail;
use super::writer::Output;

struct Stdout {
    /// Unbuffered, so that a failed write says how far it came.
    stream: File,
    is_file: bool,
}

/// What was written before cannot be read back, so a new chain begins.
pub(super) fn open() -> io::Result<(Box<dyn Output>, Tail)> {
    let stream = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let found = stream.metadata()?;
    let is_null = std::fs::metadata("/dev/null").is_ok_and(|null| null.rdev() == found.rdev());
    if found.file_type().is_char_device() && is_null {
        return Err(io::Error::other(
            "standard output is /dev/null, so the audit log would be lost; redirect standard \
             output, or write the audit log to a file",
        ));
    }
    Ok((Box::new(Stdout { stream, is_file: found.is_file() }), Tail::EMPTY))
}

impl Output for Stdout {
    /// Writes each line alone, so that the server's log on the same stream comes between lines.
    fn write(&mut self, lines: &[u8], written: &mut usize) -> io::Result<()> {
        while let Some(line) = lines[*written..].split_inclusive(|byte| *byte == b'\n').next() {
            match self.stream.write(line) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(bytes) => *written += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        if self.is_file { self.stream.sync_data() } else { Ok(()) }
    }

    /// It has no name.
    fn reopen(&mut self) {}
}
