//! The flags and the help of `etcd gateway start`.

use std::time::Duration;

use etcd_base::args::help::sorted_flag_table;
use etcd_base::args::{HELP, flags};

flags! { pub FLAGS + [HELP];
    DISCOVERY_SRV: String = "discovery-srv", "domain whose SRV records list the endpoints";
    DISCOVERY_SRV_NAME: String = "discovery-srv-name", "suffix of the service name in SRV records";
    ENDPOINTS: Vec<String> = "endpoints",
        "client addresses of the members", default("127.0.0.1:2379");
    INSECURE_DISCOVERY: bool = "insecure-discovery", "accept SRV records of servers without TLS";
    LISTEN_ADDR: String = "listen-addr",
        "address to listen on", default("127.0.0.1:23790");
    RETRY_DELAY: Duration = "retry-delay",
        "pause before an endpoint that failed is tried again", default("1m0s");
    TRUSTED_CA_FILE: String = "trusted-ca-file",
        "CA bundle that verifies the endpoints found by SRV records";
}

pub fn help() -> String {
    let about = "Forwards TCP connections to the members of a cluster";
    format!(
        "{about}\n\nUsage:\n  etcd gateway start [flags]\n\nFlags:\n{}",
        sorted_flag_table(FLAGS, "start")
    )
}
