---
- name: Bring the package to its version
  ansible.builtin.package:
    name: "{{ _etcd_package_name }}"
    state: "{{ 'latest' if etcd_version == 'latest' else 'present' }}"
    allow_downgrade: "{{ etcd_version not in ['', 'latest'] }}"
  check_mode: "{{ _etcd_dry_run }}"
  register: _etcd_package
  vars:
    # Check mode cannot find a package in a repository that it has not added.
    _etcd_lacks_source: >-
      {{ ansible_check_mode and (_etcd_apt_source | default({}) is changed or _etcd_yum_source | default({}) is changed) }}
  changed_when: _etcd_package is changed or (_etcd_package is failed and _etcd_lacks_source)
  failed_when: _etcd_package is failed and not _etcd_lacks_source
