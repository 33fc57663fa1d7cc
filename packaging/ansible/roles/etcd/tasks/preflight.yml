---
# /tmp may forbid programs.
- name: Make a directory for the new package
  ansible.builtin.tempfile:
    state: directory
    path: /var/cache
  register: _etcd_download

- name: Run the preflight check of the new package
  block:
    # The second download fills apt's cache, so that the member is not down during one.
    - name: Unpack the program from the deb
      ansible.builtin.shell:
        cmd: >-
          set -o pipefail && apt-get download {{ _etcd_package_name | quote }} &&
          apt-get install --yes --download-only {{ _etcd_package_name | quote }} &&
          dpkg-deb --fsys-tarfile etcd_*.deb | tar --extract ./usr/bin/etcd
        chdir: "{{ _etcd_download.path }}"
        executable: /bin/bash
      changed_when: true
      when: _etcd_has_apt

    - name: Download the rpm
      ansible.builtin.package:
        name: "{{ _etcd_package_name }}"
        state: "{{ _etcd_newer_state }}"
        download_only: true
        download_dir: "{{ _etcd_download.path }}"
      when: not _etcd_has_apt

    - name: Unpack the program from the rpm
      ansible.builtin.shell:
        cmd: set -o pipefail && rpm2cpio etcd-*.rpm | cpio --extract --make-directories ./usr/bin/etcd
        chdir: "{{ _etcd_download.path }}"
        executable: /bin/bash
      changed_when: true
      when: not _etcd_has_apt

    - name: Check that the new program can replace the Go etcd
      ansible.builtin.command: "{{ _etcd_download.path }}/usr/bin/etcd preflight"
      environment: "{{ etcd_client_environment }}"
      changed_when: false

  always:
    - name: Delete the download
      ansible.builtin.file:
        path: "{{ _etcd_download.path }}"
        state: absent
