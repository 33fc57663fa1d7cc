---
- name: Find the package manager
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", pkg_mgr]
  when: ansible_facts.pkg_mgr is undefined

- name: See which etcd is installed
  ansible.builtin.command: etcd --version
  register: _etcd_installed
  check_mode: false
  changed_when: _etcd_is_go and ansible_check_mode
  failed_when: false

- name: Check that the installed release can be upgraded
  any_errors_fatal: true
  ansible.builtin.assert:
    that: _etcd_releases | select('version', '1.0.2', '<') | list | length == 0
    fail_msg: This host has a release before 1.0.2. Upgrade every host to 1.0.2 first, with the role of that release.
    quiet: true
  vars:
    _etcd_releases: "{{ _etcd_installed.stdout | default('') | regex_findall('etcd in Rust ([0-9.]+)') }}"

- name: Add the repository
  ansible.builtin.include_tasks: repository.yml
  when: etcd_repository | length > 0

# Check mode needs them to see a new version. The module apt would skip them there, or install python3-apt.
- name: Fetch the lists of apt # noqa: command-instead-of-module
  ansible.builtin.command: apt-get update
  check_mode: false
  register: _etcd_fetched
  # On a new machine, apt's own timer may hold the lock.
  until: _etcd_fetched is succeeded
  retries: 12
  changed_when: false
  when: _etcd_has_apt

- name: Migrate from the Go etcd
  ansible.builtin.include_tasks: migrate.yml
  when: _etcd_is_go

- name: See whether a member runs here # noqa: command-instead-of-module
  ansible.builtin.command: systemctl is-active etcd.service
  register: _etcd_service
  check_mode: false
  changed_when: false
  failed_when: _etcd_service.stdout | default('') | length == 0

- name: Install the package where that restarts no member
  ansible.builtin.import_tasks: package.yml
  vars:
    _etcd_dry_run: "{{ ansible_check_mode }}"
  # An interrupted migration may have removed Debian's package.
  environment: "{{ {'REPLACE_GO_ETCD': 'yes'} if etcd_migrate | bool else {} }}"
  when: not _etcd_is_running and not _etcd_is_go

- name: Set up the host, unless check mode has left out its package
  when: not (ansible_check_mode and (_etcd_is_go or not _etcd_is_running and _etcd_package is changed))
  block:
    - name: Check that the program is not the Go etcd
      ansible.builtin.command: etcd --version
      register: _etcd_program
      check_mode: false
      changed_when: false
      failed_when: "'etcd in Rust' not in _etcd_program.stdout"

    - name: Set up the member
      ansible.builtin.include_tasks: member.yml
      when: _etcd_is_member

    - name: Enrol the applications
      ansible.builtin.include_tasks: application.yml
      loop: "{{ etcd_applications }}"
      loop_control:
        loop_var: etcd_application
        label: "{{ etcd_application.name }}"

    # The first host ends the transition for all, and each member then deletes that directory.
    - name: Require mutual TLS, unless a client would be locked out
      ansible.builtin.command:
        argv: [etcd, cert, transition, finish, --yes, "--seen-within={{ etcd_seen_within }}", "--timeout={{ etcd_timeout }}s"]
        removes: /etc/etcd/pki/transition
      throttle: 1
      when: _etcd_is_member and etcd_mutual_tls == 'require'
