//! Settings of the log and of distributed tracing.

use super::log_outputs;
use crate::schema::settings;
use crate::value::{Bool, Int, List, Text};

/// The layout of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line, as zap writes it.
    #[default]
    Json,
    /// Log lines of tab-separated columns, for people to read.
    Console,
}

/// The lowest severity that is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// The log level of details for debugging.
    Debug,
    /// The log level of normal events.
    #[default]
    Info,
    /// The log level of conditions that an operator should investigate.
    Warn,
    /// The log level of failed operations.
    Error,
    /// The log level of failures that end the process.
    Fatal,
}

impl LogLevel {
    pub(crate) fn parse(level: &str) -> Result<Self, String> {
        match level.to_ascii_lowercase().as_str() {
            "debug" => Ok(Self::Debug),
            "info" | "" => Ok(Self::Info),
            "warn" => Ok(Self::Warn),
            "error" => Ok(Self::Error),
            "dpanic" | "panic" | "fatal" => Ok(Self::Fatal),
            _ => Err(format!("unrecognized level: {level:?}")),
        }
    }

    /// The level as `--log-level` spells it.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
            Self::Fatal => "fatal",
        }
    }
}

settings! {
    /// The level, format and outputs of the log.
    pub struct Log in Logging {
        /// Logger to use: zap or capnslog. Choosing capnslog is the same as --log-format=console.
        pub logger: String = Text("logger", "zap") as LOGGER;
        /// Log level: debug, info, warn, error, panic or fatal.
        pub level: LogLevel = Text("log-level", "info") as LEVEL
            => |level| LogLevel::parse(&level);
        /// Log format: json, or console for human-readable lines.
        pub format: LogFormat = Text("log-format", "json") as FORMAT => |name| match name.as_str() {
            "json" | "" => Ok(LogFormat::Json),
            "console" => Ok(LogFormat::Console),
            _ => Err(format!("unknown log format: {name}, supported values json, console")),
        };
        /// Log outputs: default (standard error), stderr, stdout, systemd/journal, or paths of
        /// files.
        pub outputs: Vec<String> = List("log-outputs", "default") as OUTPUTS;
        /// Rotate the log file. --log-outputs must name exactly one file.
        pub enable_rotation: bool = Bool("enable-log-rotation", "false") as ENABLE_ROTATION;
        /// Log rotation: maxsize in MB, maxage in days, maxbackups in files.
        pub rotation_config_json: String = Text(
            "log-rotation-config-json",
            r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#
        ) as ROTATION => |json| Ok(log_outputs::rotation(json).0);
    }
}

impl Log {
    /// Replaces `file:` URLs with their paths, and an empty list with the default.
    pub(super) fn with_resolved_outputs(mut self, errors: &mut Vec<String>) -> Self {
        if self.outputs.is_empty() {
            self.outputs = Self::OUTPUTS.default_value();
        }
        for output in &mut self.outputs {
            match log_outputs::output(output) {
                Ok(path) => *output = path,
                Err(error) => errors.push(error),
            }
        }
        self
    }
}

const MAX_SAMPLING_RATE: u32 = 1_000_000;

settings! {
    /// Distributed tracing with OpenTelemetry.
    pub struct Tracing in Logging {
        /// Send traces of requests to an OpenTelemetry collector, by OTLP over plaintext gRPC.
        pub enabled: bool = Bool("enable-distributed-tracing", "false")
            .aliases(&["experimental-enable-distributed-tracing"]);
        /// Address of the OpenTelemetry collector, as host:port.
        pub address: String = Text("distributed-tracing-address", "localhost:4317")
            .aliases(&["experimental-distributed-tracing-address"]);
        /// The resource attribute service.name of the traces.
        pub service_name: String = Text("distributed-tracing-service-name", "etcd")
            .aliases(&["experimental-distributed-tracing-service-name"]);
        /// The resource attribute service.instance.id of the traces; left out if empty.
        pub instance_id: String = Text("distributed-tracing-instance-id", "")
            .aliases(&["experimental-distributed-tracing-instance-id"]);
        /// Number of requests to trace per million, 0 to 1000000. If a request has a traceparent
        /// header, that header decides whether the request is traced.
        pub sampling_rate: u32 = Int("distributed-tracing-sampling-rate", "0")
            .aliases(&["experimental-distributed-tracing-sampling-rate"]) as SAMPLING_RATE
            // `check::tracing` refuses a rate out of range if tracing is enabled.
            => |rate| Ok(u32::try_from(rate.max(0)).unwrap_or(u32::MAX).min(MAX_SAMPLING_RATE));
    }
}
