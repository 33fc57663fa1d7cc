---
# A block with `always` would keep a failure here from ending the play on the other hosts.
- name: Make an empty directory for the new package
  ansible.builtin.file:
    path: "{{ _etcd_download }}"
    state: "{{ item }}"
    mode: "0700"
  loop: [absent, directory]

# The second download fills apt's cache, so that the member is not down during one.
- name: Unpack the program from the deb
  ansible.builtin.shell:
    cmd: >-
      set -o pipefail && apt-get download {{ _etcd_package_name | quote }} &&
      apt-get install --yes --download-only {{ _etcd_package_name | quote }} &&
      dpkg-deb --fsys-tarfile etcd_*.deb | tar --extract ./usr/bin/etcd
    chdir: "{{ _etcd_download }}"
    executable: /bin/bash
  changed_when: true
  when: _etcd_has_apt

- name: Download the rpm
  ansible.builtin.package:
    name: "{{ _etcd_package_name }}"
    state: "{{ _etcd_newer_state }}"
    download_only: true
    download_dir: "{{ _etcd_download }}"
  when: not _etcd_has_apt

- name: Unpack the program from the rpm
  ansible.builtin.shell:
    cmd: set -o pipefail && rpm2cpio etcd-*.rpm | cpio --extract --make-directories ./usr/bin/etcd
    chdir: "{{ _etcd_download }}"
    executable: /bin/bash
  changed_when: true
  when: not _etcd_has_apt

- name: Check that the new program can replace the Go etcd
  ansible.builtin.command: "{{ _etcd_download }}/usr/bin/etcd preflight"
  environment: "{{ etcd_client_environment }}"
  changed_when: false

- name: Delete the download
  ansible.builtin.file:
    path: "{{ _etcd_download }}"
    state: absent
