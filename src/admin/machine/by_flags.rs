//! The member that the server's flags describe. A few of its flags would describe another member on
//! the same store.

use super::service;
use crate::cert::context::Context;
use crate::error::CommandError;
use etcd_config::Loaded;
use etcd_config::stack::Layer;
use etcd_installation::Installation;
use etcd_storage::datadir::may_hold_data;

/// `etcd.service` if it is the member that is `given`, and otherwise `given`.
pub(super) fn member(given: Installation, context: &Context) -> Result<Installation, CommandError> {
    let Loaded { config, provenance, .. } = given.load().map_err(CommandError::Ended)?;
    let member = &config.member;
    let data_dir = member.data_dir.display();
    let is_set = |name: &str| {
        let layer = provenance.iter().find(|it| it.name == name).and_then(|it| it.layer());
        layer.is_some_and(|layer| layer != Layer::Derived)
    };
    let has_data = may_hold_data(&member.data_dir);
    let unit = service(context).ok().flatten().filter(Installation::has_known_settings);
    if let Some((of_unit, unit)) = unit.and_then(|it| Some((it.load().ok()?.config.member, it))) {
        let real = |dir: &std::path::Path| dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
        let is_same_store = real(&of_unit.data_dir) == real(&member.data_dir);
        let is_same_member = of_unit.name == member.name
            && of_unit.initial_advertise_peer_urls == member.initial_advertise_peer_urls;
        if is_same_store && is_same_member {
            return Ok(unit);
        }
        if is_same_store || !(has_data || is_set("data-dir")) {
            return Err(CommandError::Usage(format!(
                "the server flags that you passed replace all settings of etcd.service, and \
                 select the data directory {data_dir}. To \
                 act on etcd.service, leave the flags out; for another member, pass that \
                 member's --data-dir"
            )));
        }
    }
    if has_data && given.launch.file().is_none() && !is_set("initial-advertise-peer-urls") {
        return Err(CommandError::Usage(format!(
            "{data_dir} holds a member's data, but your flags omit the member's peer URL, so the \
             default peer URL would be used; pass all flags that the member runs with, including \
             --initial-advertise-peer-urls"
        )));
    }
    Ok(given)
}
