---
- name: Make the directory for the repository's key
  ansible.builtin.file:
    path: "{{ _etcd_key_file | dirname }}"
    state: directory
    mode: "0755"

- name: Copy the repository's key
  ansible.builtin.copy:
    src: "{{ etcd_repository_key }}"
    dest: "{{ _etcd_key_file }}"
    mode: "0644"

- name: Add the repository to apt
  ansible.builtin.copy:
    content: |
      deb [signed-by={{ _etcd_key_file }}] {{ etcd_repository }}/apt stable main
    dest: /etc/apt/sources.list.d/etcd.list
    mode: "0644"
  register: _etcd_apt_source
  when: _etcd_has_apt

- name: Add the repository to yum or dnf
  ansible.builtin.yum_repository:
    name: etcd
    description: etcd
    baseurl: "{{ etcd_repository }}/yum"
    gpgkey: file://{{ _etcd_key_file }}
    gpgcheck: true
    repo_gpgcheck: true
  register: _etcd_yum_source
  when: not _etcd_has_apt

# The lists are signed, and only the command can consent to their key.
- name: Fetch the lists of yum or dnf
  ansible.builtin.command: >-
    {{ ansible_facts.pkg_mgr }} --assumeyes --disablerepo=* --enablerepo=etcd --setopt=etcd.metadata_expire=0 makecache
  check_mode: false
  changed_when: false
  when: not _etcd_has_apt and not (ansible_check_mode and _etcd_yum_source is changed)
