---
_etcd_members: "{{ groups[etcd_group] | default([]) }}"
_etcd_is_member: "{{ inventory_hostname in _etcd_members }}"
_etcd_is_running: "{{ _etcd_service.rc == 0 }}"
_etcd_has_apt: "{{ ansible_facts.pkg_mgr == 'apt' }}"
_etcd_package_name: "etcd{{ '' if etcd_version in ['', 'latest'] else ('=' if _etcd_has_apt else '-') ~ etcd_version }}"
_etcd_newer_state: "{{ 'latest' if etcd_version in ['', 'latest'] else 'present' }}"
_etcd_is_go: "{{ _etcd_is_member and _etcd_installed.rc == 0 and 'etcd in Rust' not in _etcd_installed.stdout }}"
_etcd_old_unit_test: >-
  cd /etc/systemd/system && test -f etcd.service && ! grep -q ETCD_MEMBER_FILE etcd.service && test ! -e /etc/etcd/pki/member.json
_etcd_is_migrated: "{{ _etcd_old_unit.rc == 0 }}"
_etcd_show_urls: etcd config show | awk '$1 == "advertise-client-urls" { print $2 }'
# It exists from the start of a member's update until the checks after that update have passed.
_etcd_update_note: /etc/etcd/unchecked-update.json
_etcd_critical: >-
  {{ (_etcd_doctor.stdout | default('{}', true) | from_json).findings | default([])
     | selectattr('severity', 'eq', 'critical') | map(attribute='id') | list }}
_etcd_suspects: >-
  {{ _etcd_members | map('extract', hostvars) | selectattr('_etcd_is_suspect', 'defined') | selectattr('_etcd_is_suspect')
     | map(attribute='inventory_hostname') | list }}
# /tmp may forbid programs.
_etcd_download: /var/cache/etcd-preflight
# With the old certificates, the role itself would be a client that the transition waits for.
_etcd_environment: >-
  {{ {} if etcd_mutual_tls and not _etcd_is_migrated
     else ({'ETCDCTL_ENDPOINTS': _etcd_urls.stdout} if _etcd_is_migrated else {}) | combine(etcd_client_environment) }}
# The host that creates the CAs for a takeover, or has done so.
_etcd_first: >-
  {{ (_etcd_candidates.results | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) | map(attribute='item') | list
      + _etcd_members | select('in', ansible_play_batch) | list) | first }}
_etcd_key_file: "{{ '/etc/apt/keyrings' if _etcd_has_apt else '/etc/pki/rpm-gpg' }}/etcd.asc"

_etcd_setting_words:
  unset: "{{ etcd_settings.items() | selectattr('1', 'none') | map('first') | list }}"
  set: "{{ etcd_settings.items() | rejectattr('1', 'none') | map('join', '=') | list }}"
# A run that was interrupted may have written the settings already.
_etcd_needs_restart: >-
  {{ _etcd_configured is changed
     or _etcd_configured.results | map(attribute='stdout') | map('from_json') | map(attribute='needs_restart', default=false) is any }}

_etcd_report: "{{ _etcd_enrolled.stdout | default('{}', true) | from_json }}"
_etcd_needs_token: "{{ _etcd_enrolled.rc | default(0) == 1 }}"
_etcd_issuers: "{{ _etcd_candidates.results | selectattr('rc', 'defined') | selectattr('rc', 'eq', 0) | list }}"
_etcd_is_listed: "{{ etcd_name in (_etcd_issuers[0].stdout | from_json).members | map(attribute='name', default='') }}"
_etcd_member_flags: "{{ ['--now'] + (['--address', etcd_address] if etcd_address else []) }}"
_etcd_member_token_flags: >-
  {{ ['--role=member', '--can-issue', '--name', etcd_name] + (['--san', etcd_address] if etcd_address else []) }}
