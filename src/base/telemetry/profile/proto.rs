//! The messages of the `pprof` format, as far as a CPU profile needs them.

use std::collections::HashMap;
use std::time::UNIX_EPOCH;

use backtrace::Symbol;
use pprof::UnresolvedReport;
use prost::Message;

use super::mapping;

/// The ID of the only mapping.
const PROGRAM: u64 = 1;

/// pprof's `Profile` message. Strings are indexes into `string_table`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Profile {
    #[prost(message, repeated, tag = "1")]
    pub(super) sample_type: Vec<ValueType>,
    #[prost(message, repeated, tag = "2")]
    pub(super) sample: Vec<Sample>,
    #[prost(message, repeated, tag = "3")]
    pub(super) mapping: Vec<Mapping>,
    #[prost(message, repeated, tag = "4")]
    pub(super) location: Vec<Location>,
    #[prost(message, repeated, tag = "5")]
    pub(super) function: Vec<Function>,
    #[prost(string, repeated, tag = "6")]
    pub(super) string_table: Vec<String>,
    #[prost(int64, tag = "9")]
    pub(super) time_nanos: i64,
    #[prost(int64, tag = "10")]
    pub(super) duration_nanos: i64,
    #[prost(message, optional, tag = "11")]
    pub(super) period_type: Option<ValueType>,
    #[prost(int64, tag = "12")]
    pub(super) period: i64,
}

/// The name and unit of a sample value.
#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct ValueType {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(int64, tag = "2")]
    unit: i64,
}

/// One stack and its sample counts, innermost frame first.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Sample {
    #[prost(uint64, repeated, tag = "1")]
    location_id: Vec<u64>,
    #[prost(int64, repeated, tag = "2")]
    pub(super) value: Vec<i64>,
    #[prost(message, repeated, tag = "3")]
    label: Vec<Label>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Label {
    #[prost(int64, tag = "1")]
    key: i64,
    #[prost(int64, tag = "2")]
    str: i64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Mapping {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    pub(super) memory_start: u64,
    #[prost(uint64, tag = "3")]
    pub(super) memory_limit: u64,
    #[prost(uint64, tag = "4")]
    file_offset: u64,
    #[prost(int64, tag = "5")]
    pub(super) filename: i64,
    #[prost(bool, tag = "7")]
    has_functions: bool,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct Location {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(uint64, tag = "2")]
    mapping_id: u64,
    #[prost(uint64, tag = "3")]
    pub(super) address: u64,
    #[prost(message, repeated, tag = "4")]
    line: Vec<Line>,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Line {
    #[prost(uint64, tag = "1")]
    function_id: u64,
    #[prost(int64, tag = "2")]
    line: i64,
}

#[derive(Clone, Copy, PartialEq, Message)]
pub(super) struct Function {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(int64, tag = "2")]
    name: i64,
    #[prost(int64, tag = "3")]
    system_name: i64,
    #[prost(int64, tag = "4")]
    filename: i64,
}

pub(super) fn encode(report: &UnresolvedReport, program: &mapping::Mapping) -> Profile {
    let mut builder = Builder::default();
    // pprof requires the empty string at index zero.
    builder.text("");
    let samples = ValueType { kind: builder.text("samples"), unit: builder.text("count") };
    let cpu = ValueType { kind: builder.text("cpu"), unit: builder.text("nanoseconds") };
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
            label: vec![Label { key: thread, str }],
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
    };
    let nanos = |duration: std::time::Duration| i64::try_from(duration.as_nanos()).unwrap_or(0);
    let started = report.timing.start_time.duration_since(UNIX_EPOCH).unwrap_or_default();
    Profile {
        sample_type: vec![samples, cpu],
        sample,
        mapping: vec![mapping],
        location: builder.locations,
        function: builder.functions,
        string_table: builder.texts,
        time_nanos: nanos(started),
        duration_nanos: nanos(report.timing.duration),
        period_type: Some(cpu),
        period,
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
            functions.push(Function { id, name, system_name, filename });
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
        self.locations.push(Location { id, mapping_id, address: address as u64, line });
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
