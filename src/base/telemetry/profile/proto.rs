//! Builds the messages of a profile. `pprof::Report::pprof` leaves out addresses and the mapping,
//! without which `pprof` cannot name the functions of a stripped program.

use std::collections::HashMap;
use std::time::UNIX_EPOCH;

use backtrace::Symbol;
use pprof::UnresolvedReport;
use pprof::protos::{Function, Label, Line, Location, Mapping, Profile, Sample, ValueType};

use super::mapping;

/// The ID of the only mapping.
const PROGRAM: u64 = 1;

pub(super) fn encode(report: &UnresolvedReport, program: &mapping::Mapping) -> Profile {
    let mut builder = Builder::default();
    // pprof requires the empty string at index zero.
    builder.text("");
    let samples = ValueType { ty: builder.text("samples"), unit: builder.text("count") };
    let cpu = ValueType { ty: builder.text("cpu"), unit: builder.text("nanoseconds") };
    let period = 1_000_000_000 / i64::from(report.timing.frequency.max(1));
    let thread = builder.text("thread");
    let mut sample = Vec::with_capacity(report.data.len());
    for (stack, count) in &report.data {
        let count = i64::try_from(*count).unwrap_or(i64::MAX);
        let addresses: Vec<usize> = stack.frames.iter().map(|frame| frame.ip().addr()).collect();
        let addresses = interrupted(&addresses, program).into_iter();
        let location_id = addresses.map(|address| builder.location(address, program)).collect();
        let name = stack.thread_name.get(..stack.thread_name_length).unwrap_or_default();
        let str = match name {
            [] => builder.text(&stack.thread_id.to_string()),
            name => builder.text(&String::from_utf8_lossy(name)),
        };
        sample.push(Sample {
            location_id,
            value: vec![count, count.saturating_mul(period)],
            label: vec![Label { key: thread, str, ..Label::default() }],
        });
    }
    let is_named =
        |location: &Location| location.mapping_id == PROGRAM && !location.line.is_empty();
    let mapping = Mapping {
        id: PROGRAM,
        memory_start: program.addresses.start as u64,
        memory_limit: program.addresses.end as u64,
        file_offset: program.file_offset,
        filename: builder.text(&program.path),
        has_functions: builder.locations.iter().any(is_named),
        ..Mapping::default()
    };
    let nanos = |duration: std::time::Duration| i64::try_from(duration.as_nanos()).unwrap_or(0);
    let started = report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Profile {
        sample_type: vec![samples, cpu.clone()],
        sample,
        mapping: vec![mapping],
        location: builder.locations,
        function: builder.functions,
        string_table: builder.texts,
        time_nanos: nanos(started),
        duration_nanos: nanos(report.timing.duration),
        period_type: Some(cpu),
        period,
        ..Profile::default()
    }
}

/// Builds the deduplicated string, function and location tables of a profile.
#[derive(Default)]
struct Builder {
    texts: Vec<String>,
    known_texts: HashMap<String, i64>,
    functions: Vec<Function>,
    known_functions: HashMap<(i64, i64), u64>,
    locations: Vec<Location>,
    known_locations: HashMap<usize, u64>,
}

impl Builder {
    fn text(&mut self, text: &str) -> i64 {
        if let Some(index) = self.known_texts.get(text) {
            return *index;
        }
        let index = i64::try_from(self.texts.len()).unwrap_or_default();
        self.texts.push(String::from(text));
        self.known_texts.insert(String::from(text), index);
        index
    }

    fn line(&mut self, symbol: &Symbol) -> Option<Line> {
        let symbol_name = symbol.name()?;
        let name = self.text(&format!("{symbol_name:#}"));
        let system_name = self.text(&String::from_utf8_lossy(symbol_name.as_bytes()));
        let filename = symbol.filename().map_or(0, |path| self.text(&path.to_string_lossy()));
        let functions = &mut self.functions;
        let function_id = *self.known_functions.entry((name, filename)).or_insert_with(|| {
            let id = next_id(functions.len());
            functions.push(Function { id, name, system_name, filename, start_line: 0 });
            id
        });
        Some(Line { function_id, line: symbol.lineno().map_or(0, i64::from) })
    }

    fn location(&mut self, address: usize, program: &mapping::Mapping) -> u64 {
        if let Some(id) = self.known_locations.get(&address) {
            return *id;
        }
        let mut line = Vec::new();
        // `resolve` expects a return address, and looks up the byte before it.
        let next = std::ptr::without_provenance_mut(address.saturating_add(1));
        backtrace::resolve(next, |symbol| line.extend(self.line(symbol)));
        let id = next_id(self.locations.len());
        let mapping_id = if program.addresses.contains(&address) { PROGRAM } else { 0 };
        let location = Location { id, mapping_id, address: address as u64, line, is_folded: false };
        self.locations.push(location);
        self.known_locations.insert(address, id);
        id
    }
}

/// The instructions that a stack was executing when the signal came, innermost first.
///
/// `stack` begins with the signal handler, which is in the program, and the signal trampoline,
/// which is not. They are told by address because a stripped program has no names.
fn interrupted(stack: &[usize], program: &mapping::Mapping) -> Vec<usize> {
    let trampoline = stack.iter().position(|address| !program.addresses.contains(address));
    let mut frames = stack.iter().copied().skip(trampoline.map_or(0, |index| index + 1));
    let innermost = frames.next();
    // The other frames hold return addresses, which follow their call. The outermost may be null.
    innermost.into_iter().chain(frames.filter_map(|address| address.checked_sub(1))).collect()
}

/// pprof's IDs start at one; zero is reserved.
fn next_id(taken: usize) -> u64 {
    u64::try_from(taken).unwrap_or(u64::MAX).saturating_add(1)
}
